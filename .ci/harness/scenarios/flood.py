"""Floods, with and without a key, change nothing, cause no election, and fail no put of another client.

Each member has 512 MiB.
"""

from ..cluster import Cluster
from ..floods import CLIENT_FLOODS, KEY, VALUE, Flood, cluster_and_floods, load_beside_client, load_under
from ..jobs import Arguments, Job, Options


def check_without_key(cluster: Cluster, flood: Flood, seconds: float) -> str:
    with cluster.without_election():
        before = cluster.position(KEY)
        flooded = load_under(cluster, flood, seconds, puts=10_000)
        cluster.wait_until_healthy()
    puts = sum(report.done for report in flooded.loads)
    assert flooded.rate_of_flood > 0, "the flood has not happened"
    assert cluster.position(KEY) == before + puts, "the log has other commands than the puts"
    assert cluster.must("get", KEY) == VALUE, "the store has changed"
    return f"{flooded.rate_of_flood:,.0f} a second, beside {puts:,} puts"


def check_client(cluster: Cluster, options: str) -> str:
    with cluster.without_election():
        [report] = load_beside_client(cluster, options, rounds=1)
        cluster.wait_until_healthy()
    assert cluster.must("get", KEY) == VALUE, "the store has changed"
    return f"beside {report.done:,} puts"


def run(args: Arguments) -> None:
    with cluster_and_floods(args.synod) as (cluster, floods):
        for name, flood in floods.items():
            print(f"{name}: ", end="")
            print(check_without_key(cluster, flood, args.flood))
        for name, options in CLIENT_FLOODS.items():
            print(f"a client's {name}: ", end="")
            print(check_client(cluster, options))


def add_options(options: Options) -> None:
    options.add_argument("--flood", type=float, default=15, metavar="SECONDS", help="of each flood without a key (15)")


JOB = Job(run, add_options=add_options)
