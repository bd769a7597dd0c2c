"""Puts load on a cluster with `synod load`, and reads the reports of all load generators."""

import json
import math
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

from .cluster import Cluster


@dataclass(frozen=True)
class Report:
    """What `synod load --json` prints. The loads in etcd/examples print much the same."""

    done: int
    # Not done, or with an unknown outcome.
    failed: int
    # An open loop over gRPC drops the puts for which it has no room, and tells how many it has sent.
    sent: int | None
    seconds: float
    median_us: float
    p99_us: float
    # Only `synod load` tells it.
    longest_us: float

    @staticmethod
    def parse(text: str | bytes) -> "Report":
        report = json.loads(text)
        latency = report["latency_us"] if report["done"] else dict.fromkeys(("p50", "p99", "max"), math.inf)
        return Report(
            done=report["done"],
            failed=report.get("not_done", 0) + report["unknown"],
            sent=report.get("sent"),
            seconds=report["seconds"],
            median_us=latency["p50"],
            p99_us=latency["p99"],
            longest_us=latency.get("max", math.nan),
        )

    @property
    def rate(self) -> float:
        return self.done / self.seconds


def load(cluster: Cluster, clients: int, commands: int, *options: str, at: str | None = None) -> Report:
    """Runs `synod load`. Fails unless all commands are done."""
    words = ["load", f"--clients={clients}", f"--commands={commands}", "--json", *options]
    return Report.parse(cluster.must(*words, at=at))


def longest_put(cluster: Cluster, fault: Callable[[], object], clients: int = 1, rate: int = 1000) -> float:
    """Returns the longest put in milliseconds, in a load of one second during which the fault begins."""
    with ThreadPoolExecutor() as pool:
        report = pool.submit(load, cluster, clients, rate, f"--rate={rate}", "--timeout=15")
        time.sleep(0.3)
        fault()
        return report.result().longest_us / 1000


@dataclass
class Puts:
    done: int = 0
    longest_us: float = 0

    def __str__(self) -> str:
        return f"{self.done:,} puts are done, and the longest took {self.longest_us / 1000:,.0f} ms"


@contextmanager
def steady_load(cluster: Cluster, clients: int, rate: int, *options: str) -> Iterator[Puts]:
    """Puts at this rate during the `with` block, however long that takes. Fails at its end if a put has failed."""
    puts = Puts()
    is_over = threading.Event()

    def put_until_over() -> None:
        while not is_over.is_set():
            report = load(cluster, clients, rate, f"--rate={rate}", *options)
            puts.done += report.done
            puts.longest_us = max(puts.longest_us, report.longest_us)

    with ThreadPoolExecutor() as pool:
        loads = pool.submit(put_until_over)
        try:
            yield puts
        finally:
            is_over.set()
        loads.result()
