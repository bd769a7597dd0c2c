"""Speed on loopback beside OmniPaxos, and beside the build that --baseline names.

All take turns. Journals on disk are in TMPDIR. Builds the load in .ci/peers with cargo, unless --peers names it.
"""

import json
import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

from ..cluster import Cluster, on_loopback
from ..jobs import Arguments, Job, Options, program
from ..load import load, longest_put
from ..members import MEMBERS
from ..processes import ROOT, SLOW_SYNC, bytes_written, preloading, processor_seconds
from ..tables import Figures, with_ratios

LONG = 32_000
ONE = "1 client, no keys: µs of a put"
RATE = "{:,} clients, no keys: puts a second"


def build_peers() -> Path:
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "peers"
    manifest = f"--manifest-path={ROOT}/.ci/peers/Cargo.toml"
    subprocess.run(["cargo", "build", "--release", "--locked", manifest, f"--target-dir={target}"], check=True)
    return target / "release/peers"


def omnipaxos(peers: Path) -> Figures:
    for clients in (1, 64, 1024):
        report = json.loads(subprocess.check_output([peers, "omnipaxos", str(clients)]))
        if clients == 1:
            yield ONE, report["latency_us"]["p50"]
        else:
            yield RATE.format(clients), report["commands_per_s"]


def without_keys(synod: Path) -> Figures:
    with on_loopback(synod, is_real=False) as cluster:
        load(cluster, 64, 20_000)
        yield ONE, load(cluster, 1, 10_000).median_us
        yield "1 client, no keys: µs of a read", load(cluster, 1, 10_000, "--reads").median_us
        for clients in (64, 1024):
            yield RATE.format(clients), load(cluster, clients, 300_000).rate
    for keys in (10_000, 100):
        yield from long_values(synod, keys)


def long_values(synod: Path, keys: int) -> Figures:
    """Puts long values. With many keys, the store grows during the measurement."""
    options = (f"--value={LONG}", f"--keys={keys}")
    name = f"{LONG:,} bytes, store of {keys:,}"
    with on_loopback(synod, is_real=False) as cluster:
        load(cluster, 64, 2000, *options)
        seconds = cluster.processor_seconds()
        written = sum(map(bytes_written, cluster.members.values()))
        puts = load(cluster, 64, 8000, *options).done
        yield f"{name}: processor µs", (cluster.processor_seconds() - seconds) * 1e6 / puts
        yield f"{name}: times written", (sum(map(bytes_written, cluster.members.values())) - written) / LONG / puts


def follower_in_quorum(cluster: Cluster) -> str:
    """Returns the follower that the primary asks first. Only the primary works more."""
    before = {name: processor_seconds(member) for name, member in cluster.members.items()}
    load(cluster, 1, 1000)
    return sorted(MEMBERS, key=lambda name: processor_seconds(cluster.members[name]) - before[name])[1]


def as_users_run_it(synod: Path) -> Figures:
    with on_loopback(synod, is_real=True) as cluster:
        load(cluster, 64, 20_000)
        yield "1 client: µs of a put", load(cluster, 1, 10_000).median_us
        yield "1 client: µs of a read", load(cluster, 1, 10_000, "--reads").median_us
        seconds = cluster.processor_seconds()
        puts = load(cluster, 64, 200_000).done
        yield "64 clients: processor µs", (cluster.processor_seconds() - seconds) * 1e6 / puts
        follower = follower_in_quorum(cluster)
        longest = longest_put(cluster, lambda: cluster.kill(follower), rate=2000)
        yield "a follower is killed: µs of the longest put", 1000 * longest
    with on_loopback(synod, is_real=True, folder=None) as cluster:
        load(cluster, 64, 20_000)
        yield "64 clients, on disk: puts a second", load(cluster, 64, 150_000).rate
    with (
        preloading(SLOW_SYNC) as slow,
        on_loopback(synod, is_real=True, folder=None, before={"n2": [*slow, "SYNC_MS=20"]}) as cluster,
    ):
        yield "1 client, one slow disk: µs of 99 %", load(cluster, 1, 2000).p99_us


def run(args: Arguments) -> None:
    peers = args.peers or build_peers()
    builds = {"synod": args.synod} | ({"baseline": args.baseline} if args.baseline else {})
    rounds: dict[str, list[dict[str, float]]] = defaultdict(list)
    for done in range(args.rounds):
        print(f"round {done + 1} of {args.rounds}", file=sys.stderr)
        # Memory that the one before has just freed is cheaper, so the order changes.
        order = list(builds)[:: -1 if done % 2 else 1]
        for name in order:
            rounds[name].append(dict(without_keys(builds[name])))
        rounds["OmniPaxos"].append(dict(omnipaxos(peers)))
        for name in order:
            rounds[name][-1].update(as_users_run_it(builds[name]))
    own = rounds.pop("synod")
    with_ratios("synod", own, rounds)


def add_options(options: Options) -> None:
    options.add_argument("--baseline", type=program, metavar="PROGRAM", help="another build of synod; also for pairs")
    options.add_argument("--peers", type=program, metavar="PROGRAM", help="a release build of .ci/peers")


JOB = Job(run, tools=["cc"], rounds=7, is_isolated=False, add_options=add_options)
