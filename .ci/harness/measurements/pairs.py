"""Rates as multiples of those of another build, to within a few percent.

The rounds of `compare` differ by more than most changes do. Here, clusters of both builds run side by side, and take
short loads in turns.
"""

from dataclasses import dataclass
from pathlib import Path
from statistics import median

from ..cluster import on_loopback
from ..jobs import Arguments, Job
from ..load import load
from ..members import IN_MEMORY
from ..tables import heading, row, spread

# Pairs of loads for each pair of clusters.
PAIRS = 8


@dataclass(frozen=True)
class ShortLoad:
    clients: int
    commands: int
    options: tuple[str, ...] = ()
    is_real: bool = False
    folder: str | None = IN_MEMORY


LOADS = {
    "1 client, no keys": ShortLoad(1, 1000),
    "1 client, no keys, reads": ShortLoad(1, 1000, ("--reads",)),
    "64 clients, no keys": ShortLoad(64, 20_000),
    "1,024 clients, no keys": ShortLoad(1024, 40_000),
    "64 clients, no keys, 32,000 bytes": ShortLoad(64, 500, ("--value=32000", "--keys=100")),
    "1 client": ShortLoad(1, 1000, is_real=True),
    "64 clients": ShortLoad(64, 20_000, is_real=True),
    "64 clients, on disk": ShortLoad(64, 10_000, is_real=True, folder=None),
}


def ratio_of_rates(short: ShortLoad, synod: Path, baseline: Path) -> float:
    """Starts a cluster of each build, and returns the median ratio of their rates."""
    with (
        on_loopback(synod, is_real=short.is_real, folder=short.folder) as new,
        on_loopback(baseline, is_real=short.is_real, folder=short.folder) as old,
    ):
        ratios = []
        for pair in range(1 + PAIRS):
            order = (new, old) if pair % 2 else (old, new)
            rates = {cluster: load(cluster, short.clients, short.commands, *short.options).rate for cluster in order}
            ratios.append(rates[new] / rates[old])
        # The first pair fills the stores.
        return median(ratios[1:])


def run(args: Arguments) -> None:
    heading("load", "rate, as a multiple of the baseline's")
    for name, short in LOADS.items():
        row(name, spread(ratio_of_rates(short, args.synod, args.baseline) for _ in range(args.rounds)))


JOB = Job(run, needs="baseline", rounds=7, is_isolated=False)
