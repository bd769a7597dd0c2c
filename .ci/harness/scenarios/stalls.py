"""All disks stall for 5 s under load. Then puts go on, also while the primary is deaf, and while it is stopped.

tests/library/stalls.rs bounds the times. Only here do real threads hang in a sync.
"""

import signal
import tempfile
import time
from pathlib import Path

from ..cluster import Cluster, on_machines
from ..jobs import Arguments, Job
from ..load import steady_load
from ..packets import deafen, heal
from ..processes import SLOW_SYNC, preloading, seconds_of

SECONDS = 5
TIMEOUT = "--timeout=120"


def put(cluster: Cluster, state: str) -> None:
    seconds = seconds_of(lambda: cluster.must("put", "key", "value", TIMEOUT))
    print(f"{state}, a put takes {seconds:.2f} s")


def stall(cluster: Cluster, flag: Path) -> None:
    flag.touch()
    try:
        end = time.monotonic() + SECONDS
        assert cluster.run("put", "key", "stalled", "--timeout=1").returncode != 0, "a put is done without a sync"
        time.sleep(max(0, end - time.monotonic()))
    finally:
        flag.unlink()
    put(cluster, "after the stall")


def fail_over(cluster: Cluster) -> None:
    cluster.wait_until_healthy()
    primary = cluster.primary()
    deafen(primary)
    put(cluster, "with a deaf primary")
    heal(primary)
    cluster.wait_until_healthy()
    successor = cluster.members[cluster.primary()]
    successor.send_signal(signal.SIGSTOP)
    put(cluster, "with a stopped primary")
    successor.send_signal(signal.SIGCONT)
    cluster.wait_until_healthy()


def run(args: Arguments) -> None:
    with preloading(SLOW_SYNC) as slow, tempfile.TemporaryDirectory() as folder:
        flag = Path(folder, "stall")
        with (
            on_machines(args.synod, before=[*slow, f"STALL_FILE={flag}"]) as cluster,
            steady_load(cluster, 2, 20, TIMEOUT) as puts,
        ):
            put(cluster, "before the stall")
            stall(cluster, flag)
            fail_over(cluster)
    print(puts)


JOB = Job(run, tools=["cc"])
