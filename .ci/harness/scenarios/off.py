"""Machines of members and of clients are switched off, and cause no failed put and no election.

The kernel keeps datagrams to a machine that does not answer ARP for some seconds, and counts them against their socket.
"""

import time
from contextlib import ExitStack

from ..cluster import PATIENTLY, Cluster, on_machines
from ..jobs import Arguments, Job
from ..load import load
from ..machines import configure, machine, switch_off

RATE = 500
# The kernel gives up on an address after three seconds, and then tries again.
SECONDS_OFF = 10


def put_for(cluster: Cluster, seconds: int, state: str) -> None:
    report = load(cluster, 64, RATE * seconds, f"--rate={RATE}", "--timeout=20")
    print(f"{len(cluster.members)} members, {state:28} median {report.median_us:6} us, 99 % {report.p99_us:6} us")


def forget_neighbours(cluster: Cluster, lost: list[str]) -> None:
    """Makes the machines that are left ask by ARP now. They would trust their caches for up to a minute."""
    for name in (None, *cluster.members):
        if name not in lost:
            configure("ip neighbour flush all", at=name)


def let_clients_vanish(cluster: Cluster) -> None:
    names = [f"m{number}" for number in range(1, 101)]
    words = ("load", "--clients=64", "--commands=1000000", "--rate=20", PATIENTLY)
    # The clients end afterwards: on machines that are off, they would use no processor.
    with ExitStack() as made:
        for number, name in enumerate(names, start=1):
            made.enter_context(machine(name, f"10.9.100.{number}"))
        for name in names:
            made.enter_context(cluster.running(*words, at=name))
        time.sleep(3)
        for name in names:
            switch_off(name)


def check(cluster: Cluster) -> None:
    size = len(cluster.members)
    lost = list(cluster.members)[-(size // 2) :]
    cluster.kill(*lost)
    # This load has the election, if one of them was primary.
    put_for(cluster, 3, f"{len(lost)} killed:")
    with cluster.without_election():
        for name in lost:
            switch_off(name)
        forget_neighbours(cluster, lost)
        put_for(cluster, SECONDS_OFF, f"{len(lost)} off:")
    if size == 3:
        let_clients_vanish(cluster)
        with cluster.without_election():
            forget_neighbours(cluster, lost)
            put_for(cluster, SECONDS_OFF, "and 100 clients off:")


def run(args: Arguments) -> None:
    for size in (5, 3):
        with on_machines(args.synod, size) as cluster:
            check(cluster)


JOB = Job(run)
