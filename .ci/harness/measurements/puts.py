"""Rates and latencies of puts and reads, at three members as on real machines, with journals in TMPDIR."""

from .. import tables
from ..cluster import on_machines
from ..jobs import Arguments, Job
from ..load import load

# The number of clients and of commands, and further options.
LOADS = {
    "1 client": (1, 2000, ()),
    "64 clients": (64, 60_000, ()),
    "1,024 clients": (1024, 100_000, ()),
    "64 clients, each with its own socket": (64, 15_000, ("--independent",)),
    "reads of 1 client": (1, 3000, ("--reads",)),
    "reads of 64 clients": (64, 100_000, ("--reads",)),
}


def run(args: Arguments) -> None:
    with on_machines(args.synod, folder=None) as cluster:
        rounds = [
            {name: load(cluster, clients, commands, *options) for name, (clients, commands, options) in LOADS.items()}
            for _ in range(args.rounds)
        ]
    tables.rates("load", rounds)


JOB = Job(run, rounds=7)
