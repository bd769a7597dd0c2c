"""A follower loses its disk under load, and gets a new one. No put fails, and all acceptors take part again."""

from ..cluster import FOR_STATUS, PATIENTLY, on_loopback
from ..jobs import Arguments, Job
from ..load import load, steady_load


def run(args: Arguments) -> None:
    with on_loopback(args.synod, is_real=True, folder=None) as cluster:
        load(cluster, 64, 100_000, "--keys=100000", PATIENTLY)
        for _ in range(args.rounds):
            with steady_load(cluster, 64, 2000) as puts:
                lost = cluster.follower()
                cluster.lose_disk(lost)
                cluster.must("member", "replace", lost, PATIENTLY)
                cluster.wait_until_healthy()
            print(f"{lost} has a new disk: {puts}")
        status = cluster.must("status", FOR_STATUS)
        assert "3 of 3 acceptors" in status, status


JOB = Job(run, rounds=3, is_isolated=False)
