"""Offers puts to a new cluster of any store in an open loop, whether or not it keeps up."""

import math
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from . import etcd
from .cluster import on_machines
from .etcd import ETCD, SYNOD_ETCD
from .load import Report
from .members import IN_MEMORY, MEMBERS, Members
from .packets import bytes_between, count_bytes_between
from .processes import Words, peak_memory, soon
from .throttle import throttled

STORES = ("synod", SYNOD_ETCD, ETCD)
SLOW = ("none", "follower", "primary", "all")
# The key-value store takes no larger values. For these, synod is tests/fixtures/large_commands.rs.
MAX_STORED_VALUE = 32_000
# With slow members, each load runs for so many seconds before it is measured.
WARM_UP = 5.0


@dataclass(frozen=True)
class Case:
    build: Path
    store: str
    value: int
    # The length of each load.
    seconds: float = 5
    # For each put.
    timeout: float = 1
    # The members that have a twentieth of a core.
    slow: str = "none"
    folder: str | None = IN_MEMORY


@dataclass(frozen=True)
class Store:
    """Three running members, and their load."""

    case: Case
    cluster: Members
    primary: str
    # The command of a load, without the options that all loads have.
    command: Words

    def offer(self, rate: float, seconds: float) -> Report:
        whole_rate = max(1, round(rate))
        commands = max(3, round(whole_rate * seconds))
        words = [*self.command, f"--rate={whole_rate}", f"--commands={commands}", "--keys=100"]
        words += [f"--value={self.case.value}", f"--timeout={self.case.timeout}"]
        environment = self.cluster.environment()
        done = subprocess.run(words, cwd=self.cluster.folder, env=environment, capture_output=True, check=False)
        assert done.stdout, f"the load has failed: {done.stderr.decode()}"
        return Report.parse(done.stdout)

    def latency(self, capacity: float) -> float:
        """Returns the median of a light load in seconds, or infinity if a put fails."""
        report = self.offer(min(50, capacity / 10), 1)
        return math.inf if report.failed else report.median_us / 1e6


@dataclass(frozen=True)
class Outcome:
    """What one load has done. Rates are puts a second."""

    offered: float
    # What the load could get rid of. For synod, its client decides what to send, and is a part of what is measured.
    sent: float
    done: float
    failed: int
    elections: int
    # The most bytes that any member has had.
    memory: int
    bytes_per_put: float
    latency_before: float
    latency_after: float

    def __str__(self) -> str:
        return (
            f"{self.offered:11,.0f} offered, {self.sent:9,.0f} sent, {self.done:9,.1f} done, {self.failed:10,} failed, "
            f"{self.elections} elections, {self.memory / 1e6:5,.0f} MB, "
            f"{self.bytes_per_put:11,.0f} B between members for each, "
            f"{self.latency_before * 1000:6.1f} ms before, {self.latency_after * 1000:6.1f} ms after"
        )


@contextmanager
def start_store(case: Case) -> Iterator[Store]:
    def over_grpc(cluster: Members) -> Store:
        leader = etcd.leader()
        return Store(case, cluster, leader, [case.build / "examples/open_loop", etcd.client_url(leader)])

    if case.store == ETCD:
        with etcd.etcd_on_machines(folder=case.folder) as members:
            yield over_grpc(members)
    elif case.store == SYNOD_ETCD:
        with etcd.synod_etcd_on_machines(case.build, folder=case.folder) as cluster:
            yield over_grpc(cluster)
    else:
        program = "examples/large_commands" if case.value > MAX_STORED_VALUE else "synod"
        with on_machines(case.build / program, folder=case.folder) as cluster:
            yield Store(case, cluster, cluster.primary(), [case.build / "synod", "load", "--open-loop", "--json"])


@contextmanager
def start(case: Case) -> Iterator[Store]:
    """Starts a new cluster, and holds back the members that are to be slow. Fails if a member ends."""
    with start_store(case) as store:
        count_bytes_between(MEMBERS)
        follower = store.cluster.other_than(store.primary)
        slow: dict[str, Sequence[str]] = {
            "none": [],
            "follower": [follower],
            "primary": [store.primary],
            "all": MEMBERS,
        }
        with throttled([store.cluster.members[name] for name in slow[case.slow]]):
            yield store
        store.cluster.check_that_all_run()


def done_rate(report: Report, seconds: float) -> float:
    return report.done / max(report.seconds, seconds)


def find_capacity(case: Case) -> float:
    """Doubles the rate until the cluster falls behind. Returns the best rate that was done."""
    seconds = min(case.seconds, 2.0)
    rate = max(1.0, min(1000.0, 8e6 / case.value) / (1 if case.slow == "none" else 20))
    best = 0.0
    with start(case) as store:
        while True:
            done = done_rate(store.offer(rate, seconds), seconds)
            best = max(best, done)
            if done < 0.75 * rate:
                break
            rate *= 2
        assert best > 0, f"{case.store} does no put of {case.value:,} bytes"
    return best


def offer(case: Case, rate: float, capacity: float) -> Outcome:
    """Offers this rate to a new cluster. Fails if one of ours still fails puts a minute later."""
    with start(case) as store, ThreadPoolExecutor() as pool:
        latency_before = store.latency(capacity)
        if case.slow != "none":
            store.offer(rate, WARM_UP)
        elections = store.cluster.elections()
        sent = bytes_between(MEMBERS)
        load = pool.submit(store.offer, rate, case.seconds)
        time.sleep(case.seconds + 2)
        sent = bytes_between(MEMBERS) - sent
        latency_after = store.latency(capacity)
        report = load.result()
        store.cluster.check_that_all_run()
        if case.store != ETCD and latency_after == math.inf:
            has_recovered = soon(lambda: store.latency(capacity) < math.inf, 60)
            assert has_recovered, f"{case.store} still fails puts of {case.value:,} bytes a minute after the load"
        return Outcome(
            offered=rate,
            sent=rate if report.sent is None else report.sent / case.seconds,
            done=done_rate(report, case.seconds),
            failed=report.failed,
            elections=store.cluster.elections() - elections,
            memory=max(map(peak_memory, store.cluster.members.values())),
            bytes_per_put=sent / max(1, report.done),
            latency_before=latency_before,
            latency_after=latency_after,
        )
