"""How well puts of 32,000 bytes use slow and lossy links, in a cluster that encrypts."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ..cluster import Cluster, on_machines
from ..jobs import Arguments, Job
from ..load import Report, load
from ..machines import configure
from ..members import MEMBERS
from ..packets import lose, received_by, send_singly
from ..tables import heading, number, row

VALUE = 32_000
# The rate in Mbit/s, the queue as `tc` names it, and the number of clients.
SLOW_PORTS = (
    (10, "latency 50ms", 4),
    (10, "latency 50ms", 128),
    (10, "limit 32k", 48),
    (100, "latency 50ms", 128),
    (100, "limit 32k", 128),
)


def limit_rate(device: str, megabits: int, queue: str) -> None:
    configure(f"tc qdisc replace dev {device} root tbf rate {megabits}mbit burst 16k {queue}")


def put(cluster: Cluster, clients: int, commands: int, at: str | None = None) -> Report:
    return load(cluster, clients, commands, f"--value={VALUE}", "--keys=10", "--timeout=10", at=at)


def percent_of_link(report: Report, megabits: int) -> str:
    return number(100 * report.rate * VALUE * 8e-6 / megabits)


@contextmanager
def row_of(case: str, program: Path) -> Iterator[tuple[Cluster, list[str]]]:
    """Runs a new cluster. Prints the cells that the `with` block has added, and its elections."""
    with on_machines(program, names_timing=False) as cluster:
        before = cluster.elections()
        cells: list[str] = []
        yield cluster, cells
        row(case, *cells, str(cluster.elections() - before))


def slow_ports(program: Path, megabits: int, queue: str, clients: int) -> None:
    """Puts each member behind a slow port of the switch. The client runs beside the primary."""
    with row_of(f"{megabits} Mbit/s, {queue}, {clients} in flight", program) as (cluster, cells):
        for name in MEMBERS:
            limit_rate(name, megabits, queue)
        primary = cluster.primary()
        # The primary's port also counts what the switch then drops.
        before = received_by(primary).bytes
        report = put(cluster, clients, 160 if megabits == 10 else 800, at=primary)
        # A follower that is not in the quorum may still be receiving.
        time.sleep(0.7)
        ratio = (received_by(primary).bytes - before) / (2 * report.done * VALUE)
        cells += [number(report.rate), percent_of_link(report, megabits), number(ratio)]


def slow_client(program: Path) -> None:
    with row_of("a client behind 100 Mbit/s, 128 in flight", program) as (cluster, cells):
        limit_rate("bridge", 100, "latency 50ms")
        report = put(cluster, 128, 800)
        configure("tc qdisc delete dev bridge root")
        cells += [number(report.rate), percent_of_link(report, 100), ""]


def loss(program: Path) -> None:
    with row_of("5 % loss, 8 in flight", program) as (cluster, cells):
        for name in MEMBERS:
            send_singly(name)
            send_singly("eth", at=name)
            lose(5, at=name)
        cells += [number(put(cluster, 8, 400).rate), "", ""]


def run(args: Arguments) -> None:
    heading("links", "puts a second", "% of the link", "times the needed bytes", "elections")
    for megabits, queue, clients in SLOW_PORTS:
        slow_ports(args.synod, megabits, queue, clients)
    slow_client(args.synod)
    loss(args.synod)


JOB = Job(run)
