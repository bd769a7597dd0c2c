"""What clients notice of floods without a key, and of a client that floods."""

import socket
from functools import partial

from ..cluster import Cluster
from ..floods import CLIENT_FLOODS, PORTS, Flood, cluster_and_floods, load_beside_client, load_under, send
from ..jobs import Arguments, Job, Options
from ..tables import heading, latencies, number, row, spread

SINK = PORTS[0] - 1


def show(cluster: Cluster, name: str, flood: Flood, seconds: float) -> None:
    flooded = load_under(cluster, flood, seconds, puts=50_000)
    assert flooded.rate_of_flood > 0 or name == "none", "the flood has not happened"
    row(name, number(flooded.rate_of_flood), spread(report.rate for report in flooded.loads))


def without_key(cluster: Cluster, floods: dict[str, Flood], seconds: float) -> None:
    heading("flood without a key", "datagrams or attempts a second", "puts a second, 64 clients")
    show(cluster, "none", partial(send, [], 1), seconds / 6)
    with socket.socket(type=socket.SOCK_DGRAM) as sink:
        sink.bind(("127.0.0.1", SINK))
        show(cluster, "at a port that nobody reads", partial(send, [(SINK, bytes(100))] * 100, 1), seconds / 6)
    for name, flood in floods.items():
        show(cluster, name, flood, seconds)


def of_client(cluster: Cluster, rounds: int) -> None:
    heading("flood of one client", "a put of another client: median in ms", "99th percentile in ms")
    for name, options in ({"none": "--clients 1 --rate 1"} | CLIENT_FLOODS).items():
        row(name, *latencies(load_beside_client(cluster, options, rounds)))


def run(args: Arguments) -> None:
    with cluster_and_floods(args.synod) as (cluster, floods):
        before = cluster.elections()
        without_key(cluster, floods, args.flood)
        of_client(cluster, args.rounds)
        print(f"\nThere were {cluster.elections() - before} elections.")


def add_options(options: Options) -> None:
    options.add_argument("--flood", type=float, default=10, metavar="SECONDS", help="of each flood without a key (10)")


JOB = Job(run, rounds=3, add_options=add_options)
