"""The time in which 1,000 new clients connect at once, and do 5,000 puts.

The clients have a core of their own. On a shared one, their thousand threads would leave the members almost nothing.
"""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

from ..cluster import on_machines
from ..jobs import Arguments, Job
from ..load import load
from ..members import MEMBERS
from ..tables import spread


@contextmanager
def starting_on(cores: list[int]) -> Iterator[None]:
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


def run(args: Arguments) -> None:
    first, *others = sorted(os.sched_getaffinity(0))
    with starting_on(others or [first]), on_machines(args.synod, names_timing=False) as cluster:
        # A client asks the first leader first. It needs a second handshake if another one is primary.
        cluster.must("member", "handover", MEMBERS[1])
        cluster.wait_until_healthy()
        assert cluster.primary() != MEMBERS[0], "the first leader is primary again"
        before = cluster.elections()
        seconds = []
        with starting_on([first]):
            for _ in range(args.rounds):
                seconds.append(load(cluster, 1000, 5000, "--independent", "--keys=10").seconds)
                # The members close the connections.
                time.sleep(0.7)
        print(f"The puts of 1,000 new clients take {spread(seconds)} s, with {cluster.elections() - before} elections.")


JOB = Job(run, rounds=20)
