"""The processor time of an idle member."""

import time

from ..cluster import Cluster, on_machines
from ..jobs import Arguments, Job
from ..tables import spread

SECONDS = 3


def percent_of_core(cluster: Cluster) -> float:
    before = cluster.processor_seconds()
    time.sleep(SECONDS)
    cluster.check_that_all_run()
    return 100 * (cluster.processor_seconds() - before) / SECONDS / len(cluster.members)


def run(args: Arguments) -> None:
    with on_machines(args.synod, folder=None) as cluster:
        print(f"An idle member uses {spread(percent_of_core(cluster) for _ in range(args.rounds))} % of a core.")


JOB = Job(run, rounds=7)
