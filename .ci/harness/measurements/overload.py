"""What synod, synod-etcd and etcd get done at up to ten times the rate that they can carry.

For each store and size of value, this finds that rate, and offers multiples of it in an open loop, each to a new
cluster. A round takes about eight minutes. Puts that fail under this load are a figure, and no error.

With --slow, members are held to a twentieth of a core. Each load then runs for 5 s before it is measured, and
synod-etcd also gets the highest rate at which etcd fails no put.
"""

from collections.abc import Sequence
from dataclasses import astuple, replace
from pathlib import Path
from statistics import median_high

from ..etcd import ETCD, SYNOD_ETCD
from ..jobs import Arguments, Job, Options
from ..members import IN_MEMORY
from ..overload import MAX_STORED_VALUE, SLOW, STORES, Case, Outcome, find_capacity, offer
from ..overload_plot import Results, plot
from ..tables import heading, row, spread


def case_of(args: Arguments, store: str, value: int) -> Case:
    is_slow = args.slow != "none"
    # A load must outlast its timeout several times. Until then, even a store that collapses does its first puts.
    seconds = args.seconds or (15 if is_slow else 5)
    timeout = args.timeout or (5 if is_slow else 1)
    return Case(args.build, store, value, seconds, timeout, args.slow, args.folder)


def median_of(rounds: Sequence[Outcome]) -> Outcome:
    """Returns the median of each figure. Elections are no noise, so those of all rounds count."""
    medians = Outcome(*map(median_high, zip(*map(astuple, rounds), strict=True)))
    return replace(medians, elections=sum(outcome.elections for outcome in rounds))


def show(case: Case, label: str, outcome: Outcome) -> None:
    print(f"{case.store:10} {case.value:>9,} B {label:>11}: {outcome}")


def summary(rounds: Sequence[dict[float, Outcome]]) -> list[str]:
    """Returns the cells of the last table, which is about the highest load."""
    tops = [outcomes[max(outcomes)] for outcomes in rounds]
    best = [max(outcome.done for outcome in outcomes.values()) for outcomes in rounds]
    shares = (100 * top.done / (rate or 1) for top, rate in zip(tops, best, strict=True))
    return [spread(best), spread(shares), spread(top.memory / 1e6 for top in tops)]


def show_at_rate_of_etcd(case: Case, of_etcd: dict[float, Outcome]) -> None:
    """Offers the highest rate at which etcd has failed no put."""
    rate = max((outcome.offered for outcome in of_etcd.values() if outcome.failed == 0), default=None)
    if rate is not None:
        show(case, "etcd's rate", offer(case, rate, rate))


def run(args: Arguments) -> None:
    factors = sorted(set(args.factors))
    results: Results = {}
    table = []
    for value in args.values:
        for store in args.stores:
            case = case_of(args, store, value)
            capacity = args.capacity or find_capacity(case)
            rounds = [
                {factor: offer(case, factor * capacity, capacity) for factor in factors} for _ in range(args.rounds)
            ]
            results[store, value] = {factor: median_of([outcomes[factor] for outcomes in rounds]) for factor in factors}
            for factor, outcome in results[store, value].items():
                show(case, f"{factor:g} times", outcome)
            table.append([store, f"{value:,}", *summary(rounds)])
        if args.slow != "none" and {ETCD, SYNOD_ETCD} <= set(args.stores):
            show_at_rate_of_etcd(case_of(args, SYNOD_ETCD, value), results[ETCD, value])
    if args.plot:
        args.plot.write_text(plot(results, args.values, factors))
    heading("store", "bytes of a value", "best rate", f"at {factors[-1]:g} times: % of it", "peak memory in MB")
    for cells in table:
        row(*cells)


def add_options(options: Options) -> None:
    options.add_argument("--stores", nargs="+", choices=STORES, default=STORES)
    options.add_argument("--values", nargs="+", type=int, default=[64, MAX_STORED_VALUE, 1 << 20], metavar="BYTES")
    options.add_argument("--factors", nargs="+", type=float, default=[0.5, 1, 2, 10], metavar="FACTOR")
    options.add_argument("--capacity", type=float, metavar="RATE", help="take this for the rate that a cluster carries")
    options.add_argument("--seconds", type=float, help="the length of each load: 5 by default, and 15 with --slow")
    options.add_argument(
        "--timeout", type=float, metavar="SECONDS", help="for each put: 1 by default, and 5 with --slow"
    )
    options.add_argument("--slow", choices=SLOW, default="none")
    options.add_argument("--folder", default=IN_MEMORY, help="where the members keep their data; in memory by default")
    options.add_argument("--plot", type=Path, metavar="SVG")


def check_options(args: Arguments) -> str | None:
    return "--factors needs two different ones" if len(set(args.factors)) < 2 else None


JOB = Job(
    run,
    programs=[SYNOD_ETCD, "examples/open_loop", "examples/large_commands"],
    tools=[ETCD],
    rounds=3,
    add_options=add_options,
    check_options=check_options,
)
