"""The longest of 2,000 puts a second while a follower's disk is replaced."""

import time
from concurrent.futures import ThreadPoolExecutor

from ..cluster import Cluster, free_ports, new_cluster
from ..jobs import Arguments, Job
from ..load import load
from ..members import MEMBERS
from ..tables import Figures, side_by_side

CLIENTS = 64


def longest_wait(cluster: Cluster) -> float:
    return load(cluster, CLIENTS, 6000, "--rate=2000").longest_us / 1000


def waits(cluster: Cluster) -> Figures:
    yield "nothing happens", longest_wait(cluster)
    lost = cluster.follower()
    with ThreadPoolExecutor() as pool:
        longest = pool.submit(longest_wait, cluster)
        time.sleep(0.5)
        cluster.lose_disk(lost)
        cluster.must("member", "replace", lost)
        assert not longest.done(), "the load has ended before the replacement"
        yield "a follower's disk is replaced", longest.result()
    cluster.wait_until_healthy()


def run(args: Arguments) -> None:
    with new_cluster(args.synod, f"--port={free_ports(6)}", folder=None) as cluster:
        cluster.start(*MEMBERS)
        load(cluster, CLIENTS, 100_000, "--keys=100000")
        rounds = [dict(waits(cluster)) for _ in range(args.rounds)]
    side_by_side("if", {"the longest put in ms": rounds})


JOB = Job(run, rounds=7, is_isolated=False)
