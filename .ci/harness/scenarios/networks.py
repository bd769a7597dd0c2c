"""On bad networks, synod-etcd fails no put, has no election, ends each transfer, and sends few bytes twice.

By default, each kind of network and each load is tried at least once. --only and --loads choose among all cases that
.ci/measure has. synod-etcd must be optimised: otherwise, large puts run into their timeout.
"""

import math
from collections.abc import Iterator
from functools import partial

from .. import network_loads
from ..etcd import SYNOD_ETCD
from ..jobs import Arguments, Job
from ..network_loads import LOADS, Load, Outcome, describe, is_bulk, median_of, try_loads
from ..networks import NETWORKS, Network

# What members may send for each byte of a large value that another member needs.
MAX_BYTES = 1.4
CASES = {
    "switch, no offload": ["many", "1.5m"],
    "2 ms, 1 % loss": ["far", "snapshot"],
    "2 ms, 5 % loss": ["one", "many", "100k", "1.5m"],
    "20 ms, jitter": ["100k", "1.5m", "catchup"],
    "80 ms": ["many", "1.5m", "replace"],
    "10 Mbit/s, 20 ms": ["many", "100k", "shared"],
    "10 Mbit/s, deep queue": ["1.5m"],
    "MTU 1280, silent": ["100k"],
    "MTU 1200, reported": ["100k"],
}


def is_wasteful(load: Load, outcome: Outcome) -> bool:
    return is_bulk(load) and outcome.bytes_ratio > MAX_BYTES


def problems(load: Load, outcome: Outcome) -> Iterator[str]:
    if outcome.failed:
        yield "failed puts"
    if outcome.elections:
        yield "elections"
    if outcome.seconds == math.inf:
        yield "not done"
    if is_wasteful(load, outcome):
        yield "too many bytes"


def outcomes_on(args: Arguments, network: Network, loads: dict[str, Load]) -> dict[str, Outcome]:
    """Takes the median of three rounds if the first sends too many bytes, as a pause of the machine can make it."""
    first = try_loads(args, SYNOD_ETCD, network, loads)
    if not any(is_wasteful(load, first[name]) for name, load in loads.items()):
        return first
    rounds = [first, *(try_loads(args, SYNOD_ETCD, network, loads) for _ in range(2))]
    return {name: median_of([outcomes[name] for outcomes in rounds]) for name in loads}


def run(args: Arguments) -> None:
    cases = network_loads.chosen(args) if args.only or args.loads else CASES
    found = []
    for network, names in cases.items():
        loads = {name: LOADS[name] for name in names}
        for name, outcome in outcomes_on(args, NETWORKS[network], loads).items():
            print(f"{network:22}{name:9}{describe(loads[name], outcome)}")
            found += [f"{network}, {name}: {problem}" for problem in problems(loads[name], outcome)]
    assert not found, "; ".join(found)


JOB = Job(
    run,
    programs=network_loads.PROGRAMS,
    tools=network_loads.TOOLS,
    add_options=partial(network_loads.add_options, patience=180),
    check_options=network_loads.check_options,
)
