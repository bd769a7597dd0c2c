"""Runs puts and transfers of state at etcd or synod-etcd, on one of the `networks`.

Both stores have their default timing, encrypt between members, and keep their data in memory.
"""

import json
import math
import re
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import astuple, dataclass, replace
from pathlib import Path
from statistics import median_high

from . import etcd
from .cluster import Cluster
from .etcd import ETCD, SYNOD_ETCD, Etcd
from .jobs import Arguments, Options
from .load import Report
from .machines import address_of, on
from .members import MEMBERS, Members
from .networks import NETWORKS, Network, connected_by
from .packets import bytes_between
from .processes import running, soon

PROGRAMS = (SYNOD_ETCD, "examples/closed_loop", "examples/uplink")
TOOLS = ("ethtool", "iperf3")


@dataclass(frozen=True)
class Puts:
    """Clients that each wait for an answer. The load ends after its commands, or after its time."""

    clients: int
    value: int
    commands: int
    seconds: float
    is_at_follower: bool = False
    is_beside_tcp: bool = False


@dataclass(frozen=True)
class Transfer:
    """A member comes back after it has missed so many bytes."""

    size: int
    has_lost_disk: bool = False
    # Otherwise synod keeps a small snapshot, and increments.
    is_one_snapshot: bool = False


Load = Puts | Transfer

SMALL = 1000
LOADS: dict[str, Load] = {
    "one": Puts(1, 64, 2000, 2),
    "many": Puts(32, SMALL, 6400, 2),
    "100k": Puts(1, 100_000, 60, 2),
    "far": Puts(1, 100_000, 60, 2, is_at_follower=True),
    "1.5m": Puts(1, 1536 * 1024 - 1000, 7, 4),
    "shared": Puts(8, 100_000, 800, 5, is_beside_tcp=True),
    "catchup": Transfer(50_000_000),
    "snapshot": Transfer(100_000_000, has_lost_disk=True, is_one_snapshot=True),
    "replace": Transfer(100_000_000, has_lost_disk=True),
}
# Both stores measure their round trips with these puts.
WARM_UP = Puts(1, 64, 100_000, 1)
# The values that a member misses. etcd makes a snapshot after 80 MB of them, so it sends one only for a lost disk.
MISSED_VALUE = 10_000
ETCD_OPTIONS = ("--snapshot-count=8000", "--strict-reconfig-check=false")


def add_options(options: Options, patience: int) -> None:
    options.add_argument("--only", type=pattern, metavar="PATTERN", help="the networks with such names; '.' for all")
    options.add_argument("--loads", nargs="+", choices=LOADS, help="only these loads")
    help_of_patience = f"for each transfer ({patience})"
    options.add_argument("--patience", type=float, default=patience, metavar="SECONDS", help=help_of_patience)
    options.add_argument("--logs", type=Path, metavar="FOLDER", help="append the logs of the members to files in it")


def pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise ValueError(text) from error


def chosen(args: Arguments) -> dict[str, list[str]]:
    """Returns the loads for each network, as far as --only and --loads ask for them."""
    names = [name for name in NETWORKS if not args.only or args.only.search(name)]
    loads = {name: [load for load in NETWORKS[name].loads.split() if load in (args.loads or LOADS)] for name in names}
    return {name: loads[name] for name in names if loads[name]}


def check_options(args: Arguments) -> str | None:
    if chosen(args):
        return None
    return f"no network with such a name has such a load. The networks are: {'; '.join(NETWORKS)}"


@dataclass(frozen=True)
class Outcome:
    """What one store has done with one load."""

    # For one client, the median of a put. For several, the time of the load for each put. Infinite if nothing is done.
    seconds: float
    # The bytes that members have sent, for each byte of a value that another member needs.
    bytes_ratio: float
    share_of_tcp: float
    failed: int
    elections: int


def median_of(rounds: Sequence[Outcome]) -> Outcome:
    """Returns the median of each figure. Failed puts and elections are no noise, so those of all rounds count."""
    medians = Outcome(*map(median_high, zip(*map(astuple, rounds), strict=True)))
    failed = sum(outcome.failed for outcome in rounds)
    return replace(medians, failed=failed, elections=sum(outcome.elections for outcome in rounds))


def is_bulk(load: Load) -> bool:
    """Returns whether the values are most of what members send."""
    return isinstance(load, Transfer) or load.value > SMALL and not load.is_beside_tcp


def describe(load: Load, outcome: Outcome) -> str:
    if outcome.seconds == math.inf:
        parts = ["not done"]
    elif isinstance(load, Transfer):
        parts = [f"{outcome.seconds:.1f} s"]
    elif load.clients == 1:
        parts = [f"{outcome.seconds * 1000:,.1f} ms"]
    else:
        parts = [f"{1 / outcome.seconds:,.1f} a second"]
    parts += [f"{outcome.bytes_ratio:.2f} times the bytes"] if is_bulk(load) else []
    parts += [f"TCP {outcome.share_of_tcp:.0%}"] if outcome.share_of_tcp else []
    parts += [f"{outcome.failed} failed"] if outcome.failed else []
    parts += [f"{outcome.elections} elections"] if outcome.elections else []
    return ", ".join(parts)


@contextmanager
def start(args: Arguments, store: str, settings: dict[str, int] | None = None) -> Iterator[Members]:
    """Runs either store. The settings are those of synod-etcd."""
    new: AbstractContextManager[Members]
    if store == ETCD:
        new = etcd.etcd_on_machines(*ETCD_OPTIONS, has_tls=True)
    else:
        new = etcd.synod_etcd_on_machines(args.build, names_timing=False, settings=settings)
    with new as cluster:
        try:
            yield cluster
        finally:
            if args.logs:
                args.logs.mkdir(parents=True, exist_ok=True)
                for log in cluster.folder.glob("*.log"):
                    with (args.logs / f"{store}-{log.name}").open("a") as kept:
                        kept.write(log.read_text())


def put(args: Arguments, member: str, puts: Puts) -> Report:
    words = [args.build / "examples/closed_loop", etcd.client_url(member), f"--clients={puts.clients}"]
    words += [f"--value={puts.value}", f"--commands={puts.commands}", f"--seconds={puts.seconds}"]
    return Report.parse(subprocess.check_output(words))


def put_beside_tcp(args: Arguments, leader: str, follower: str, puts: Puts) -> tuple[Report, float]:
    """Returns the report of the puts, and the bits a second of a flow through the leader's uplink."""
    flow = [
        *on(leader),
        "iperf3",
        f"--client={address_of(follower)}",
        "--omit=1",
        f"--time={puts.seconds:.0f}",
        "--json",
    ]
    with running([*on(follower), "iperf3", "--server", "--one-off"]):
        soon(lambda: bool(subprocess.check_output([*on(follower), "ss", "-Htl", "sport = 5201"])), 10)
        with subprocess.Popen(flow, stdout=subprocess.PIPE) as sender:
            # The flow has the link to itself first.
            time.sleep(1)
            report = put(args, leader, puts)
            return report, json.loads(sender.communicate()[0])["end"]["sum_received"]["bits_per_second"]


def try_puts(args: Arguments, cluster: Members, network: Network, puts: Puts) -> Outcome:
    leader = etcd.leader()
    follower = cluster.other_than(leader)
    elections = cluster.elections()
    sent = bytes_between(MEMBERS)
    flow = 0.0
    if puts.is_beside_tcp:
        report, flow = put_beside_tcp(args, leader, follower, puts)
    else:
        report = put(args, follower if puts.is_at_follower else leader, puts)
    # A follower that is not in the quorum may still be receiving.
    soon(lambda: len({etcd.revision(member) for member in MEMBERS}) == 1, 10)
    sent = bytes_between(MEMBERS) - sent
    # A follower first passes the value on to the leader.
    copies = 3 if puts.is_at_follower else 2
    if not report.done:
        seconds = math.inf
    elif puts.clients == 1:
        seconds = report.median_us / 1e6
    else:
        seconds = 1 / report.rate
    return Outcome(
        seconds=seconds,
        bytes_ratio=sent / (copies * puts.value * max(1, report.done)),
        share_of_tcp=flow / (network.rate * 1e6),
        failed=report.failed,
        elections=cluster.elections() - elections,
    )


@contextmanager
def replacing(cluster: Members, member: str, leader: str) -> Iterator[None]:
    """Starts a member with an empty disk, as the manual of its store says."""
    if isinstance(cluster, Etcd):
        shutil.rmtree(cluster.folder / f"{member}.etcd")
        listed = etcd.call(leader, "cluster/member/list", {})["members"]
        old = next(entry["ID"] for entry in listed if entry["name"] == member)
        etcd.call(leader, "cluster/member/remove", {"ID": old})
        etcd.call(leader, "cluster/member/add", {"peerURLs": [cluster.peer_url(member)]})
        cluster.start(member, options=["--initial-cluster-state=existing"])
        yield
    else:
        assert isinstance(cluster, Cluster)
        cluster.lose_disk(member)
        with cluster.running("member", "replace", member):
            yield


def try_transfer(args: Arguments, store: str, network: Network, transfer: Transfer) -> Outcome:
    settings = {"snapshot": transfer.size * 99 // 100} if transfer.is_one_snapshot else {}
    with start(args, store, settings) as cluster, ExitStack() as made:
        absent = cluster.other_than(etcd.leader())
        others = [member for member in MEMBERS if member != absent]
        cluster.kill(absent)
        missed = transfer.size // MISSED_VALUE
        report = put(args, etcd.leader(others), Puts(8, MISSED_VALUE, missed, 600))
        assert report.done == missed, f"{store} has not stored all that is to be missed: {report}"
        made.enter_context(connected_by(args.build, network))
        # The members finish their snapshots, and get used to the network.
        put(args, etcd.leader(others), replace(WARM_UP, seconds=3))
        leader = etcd.leader(others)
        goal = etcd.revision(leader)
        assert goal >= missed, f"the leader of {store} does not tell its revision"
        # synod-etcd elects a primary for its new members.
        elections = cluster.elections() + (transfer.has_lost_disk and store == SYNOD_ETCD)
        sent = bytes_between(MEMBERS)
        began = time.monotonic()
        if transfer.has_lost_disk:
            made.enter_context(replacing(cluster, absent, leader))
        else:
            cluster.start(absent)
        is_done = soon(lambda: etcd.revision(absent) >= goal, args.patience)
        return Outcome(
            seconds=time.monotonic() - began if is_done else math.inf,
            bytes_ratio=(bytes_between(MEMBERS) - sent) / transfer.size,
            share_of_tcp=0,
            failed=0,
            elections=max(0, cluster.elections() - elections),
        )


def try_loads(args: Arguments, store: str, network: Network, loads: Mapping[str, Load]) -> dict[str, Outcome]:
    """Runs all puts on one cluster, and each transfer on its own."""
    all_puts = {name: load for name, load in loads.items() if isinstance(load, Puts)}
    outcomes = {}
    if all_puts:
        with start(args, store) as cluster, connected_by(args.build, network):
            put(args, etcd.leader(), WARM_UP)
            outcomes = {name: try_puts(args, cluster, network, puts) for name, puts in all_puts.items()}
    for name, load in loads.items():
        if isinstance(load, Transfer):
            outcomes[name] = try_transfer(args, store, network, load)
    return outcomes
