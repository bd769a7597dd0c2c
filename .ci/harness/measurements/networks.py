"""The time of synod-etcd as a multiple of etcd's, on 19 networks with delay, loss, reordering and bottlenecks.

A load of synod-etcd that does not end is an error, and so is a failed put, unless etcd fails one too.
"""

import math
from functools import partial

from .. import network_loads
from ..etcd import ETCD, SYNOD_ETCD
from ..jobs import Arguments, Job
from ..network_loads import LOADS, describe, median_of, try_loads
from ..networks import NETWORKS
from ..tables import heading, row, spread_of_ratios

# The columns of the last table.
SUMMARY = {
    "one": "a put of 64 bytes",
    "many": "32 clients, 1,000 bytes",
    "100k": "a put of 100 KB",
    "1.5m": "a put of 1.5 MiB",
    "snapshot": "a snapshot of 100 MB",
}


def compare(args: Arguments, network: str, names: list[str], errors: list[str]) -> dict[str, str]:
    """Prints a row for each load, and returns its ratio."""
    loads = {name: LOADS[name] for name in names}
    of_etcd, of_synod = [], []
    for _ in range(args.rounds):
        of_etcd.append(try_loads(args, ETCD, NETWORKS[network], loads))
        of_synod.append(try_loads(args, SYNOD_ETCD, NETWORKS[network], loads))
    ratios = {}
    for name, load in loads.items():
        theirs = [outcomes[name] for outcomes in of_etcd]
        ours = [outcomes[name] for outcomes in of_synod]
        ratios[name] = spread_of_ratios((outcome.seconds for outcome in ours), (outcome.seconds for outcome in theirs))
        their_median = median_of(theirs)
        our_median = median_of(ours)
        if their_median.seconds == math.inf:
            ratios[name] = "etcd fails"
        row(network, name, describe(load, their_median), describe(load, our_median), ratios[name])
        if our_median.seconds == math.inf or our_median.failed and not their_median.failed:
            errors.append(f"{network}, {name}: {describe(load, our_median)}")
    return ratios


def run(args: Arguments) -> None:
    errors: list[str] = []
    heading("network", "load", ETCD, SYNOD_ETCD, "ratio")
    ratios = {network: compare(args, network, names, errors) for network, names in network_loads.chosen(args).items()}
    heading("network", *SUMMARY.values())
    for network, by_load in ratios.items():
        row(network, *(by_load.get(name, "") for name in SUMMARY))
    assert not errors, "; ".join(errors)


JOB = Job(
    run,
    programs=network_loads.PROGRAMS,
    tools=[*network_loads.TOOLS, ETCD],
    rounds=3,
    add_options=partial(network_loads.add_options, patience=60),
    check_options=network_loads.check_options,
)
