"""Each alert of docs/alerts.yml fires in its fault, on a real Prometheus, and the log and the status show it too.

Each fault has a cluster of its own, and several run at once.
"""

import re
import subprocess
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..jobs import Arguments, Job, Options
from ..monitoring.faults import FAULTS, Fault
from ..monitoring.prometheus import RULES, TOOLS
from ..monitoring.watched import UNWELL, Watched, watched
from ..packets import send_singly
from ..processes import ROOT, soon

# More clusters would fill two slow cores with their heartbeats.
CLUSTERS_AT_ONCE = 8


def check_lists() -> None:
    """Checks that each rule, and each state in the manual, has a fault."""
    rules = set(re.findall(r"alert: (\w+)", RULES.read_text()))
    unmatched = rules ^ {fault.alert for fault in FAULTS.values()}
    assert not unmatched, f"a rule without a fault, or a fault without a rule: {unmatched}"
    manual = (ROOT / "docs/troubleshooting.md").read_text()
    rows = re.findall(r"\| (?:`([^`]+)`)?[^|]* \| `(Synod\w+)` \|", manual)
    assert len(rows) > 10, "the table of states is not found"
    for words, alert in rows:
        faults = [fault for fault in FAULTS.values() if fault.alert == alert and fault.logs]
        assert any(words in ("", fault.logs) for fault in faults), f"no fault for: {words}"


def lacks(cluster: Watched, fault: Fault) -> str | None:
    """Says what the fault has not caused yet."""
    firing = [
        labels["alertname"] for labels in cluster.prometheus.firing() if labels.get("cluster") == cluster.folder.name
    ]
    if fault.alert not in firing:
        return f"the alert {fault.alert}"
    if fault.logs and fault.logs not in cluster.logs():
        return f"'{fault.logs}' in a log"
    if fault.logs and cluster.run("status").returncode != 1:
        return "exit code 1"
    return None


def check_fault(build: Path, name: str) -> None:
    fault = FAULTS[name]
    number = list(FAULTS).index(name)
    with watched(
        build, name, number, is_unwell=fault.of_application, snapshot=fault.snapshot
    ) as cluster:
        cluster.wait_until_healthy()
        firing = cluster.prometheus.firing()
        assert not firing, f"before the fault {name}: {firing}"
        # What a member logs at its start does not count.
        for member in cluster.members:
            cluster.log_of(member).write_text("")
        began = time.monotonic()
        fault.cause(cluster)
        assert soon(lambda: not lacks(cluster, fault), 180, pause=1), f"{name} lacks {lacks(cluster, fault)}"
        also = ", with the log and status" if fault.logs else ""
        print(f"{name:16} {fault.alert} within {time.monotonic() - began:.0f} s{also}\n", end="")


def run(args: Arguments) -> None:
    check_lists()
    subprocess.run(["promtool", "check", "rules", RULES], check=True, stdout=subprocess.DEVNULL)
    send_singly("lo")
    failed = []
    pool = ThreadPoolExecutor(CLUSTERS_AT_ONCE)
    try:
        checks = {name: pool.submit(check_fault, args.build, name) for name in dict.fromkeys(args.faults)}
        for name, check in checks.items():
            if error := check.exception():
                traceback.print_exception(error)
                failed.append(name)
    finally:
        pool.shutdown(cancel_futures=True)
    assert not failed, f"these faults have failed: {' '.join(failed)}"


def add_options(options: Options) -> None:
    names = f"only these of: {', '.join(FAULTS)}"
    options.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS), metavar="FAULT", help=names)


JOB = Job(run, programs=[UNWELL], tools=[*TOOLS, "cc"], add_options=add_options)
