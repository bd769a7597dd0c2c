"""Rates and pauses, beside those of the last release.

Clusters of both programs take turns, with keys, equal timing, and datagrams as between machines.
"""

import time
from pathlib import Path
from statistics import median

from ..cluster import Cluster, on_loopback, on_machines
from ..jobs import Arguments, Job
from ..load import load, longest_put
from ..packets import deafen, heal, mute, received_by
from ..processes import seconds_of, soon
from ..tables import Figures, with_ratios

CUT_SECONDS = 7


def rates(program: Path) -> Figures:
    with on_loopback(program, is_real=True) as cluster:
        before = received_by("lo").packets
        report = load(cluster, 1, 5000)
        yield "1 client: a put, in µs", report.median_us
        yield "1 client: packets for a put", (received_by("lo").packets - before) / report.done
        yield "64 clients on one socket: puts a second", load(cluster, 64, 300_000).rate
        yield "64 clients with a socket each: puts a second", load(cluster, 64, 40_000, "--independent").rate
        yield "16 clients, 32,000 bytes: puts a second", load(cluster, 16, 3000, "--value=32000", "--keys=10").rate
        commands = [seconds_of(lambda: cluster.must("put", "a", "b")) for _ in range(40)]
        yield "a put from the command line, in ms", 1000 * median(commands)


def until_healthy(cluster: Cluster) -> float:
    """Asks without a pause. Returns the time in milliseconds."""
    began = time.monotonic()
    if not soon(lambda: cluster.is_healthy("--timeout=0.05"), 15, pause=0):
        # On a busy machine, only a status that waits longer succeeds.
        cluster.wait_until_healthy()
    return 1000 * (time.monotonic() - began)


def interruptions(program: Path) -> Figures:
    with on_machines(program, names_timing=False) as cluster:
        primary = cluster.primary()
        yield "the pause if the primary is killed, in ms", longest_put(cluster, lambda: cluster.kill(primary))
        cluster.start(primary)
        yield "healthy after a restart, in ms", until_healthy(cluster)
        yield "the pause if all restart, in ms", longest_put(cluster, cluster.restart)
        cluster.wait_until_healthy()

        follower = cluster.follower()
        with cluster.running("load", "--clients=8", "--rate=100", "--value=32000", "--keys=10", "--commands=1000000"):
            deafen(follower)
            mute(follower)
            time.sleep(CUT_SECONDS)
            heal(follower)
            yield f"healthy after a cut of {CUT_SECONDS} s, in ms", until_healthy(cluster)


def run(args: Arguments) -> None:
    new: list[dict[str, float]] = [{} for _ in range(args.rounds)]
    old: list[dict[str, float]] = [{} for _ in range(args.rounds)]
    for part in (rates, interruptions):
        for of_new, of_old in zip(new, old, strict=True):
            of_new.update(part(args.synod))
            of_old.update(part(args.earlier))
    with_ratios("this version", new, {"0.1.4": old})


JOB = Job(run, needs="earlier", rounds=7)
