"""At ten times the rate that it can carry, synod-etcd has no election, its memory does not grow, and it recovers.

tests/library/overload.rs has synod's own client. It cannot show gRPC, or the memory of a process.
"""

from ..etcd import SYNOD_ETCD
from ..jobs import Arguments, Job
from ..overload import Case, find_capacity, offer


def run(args: Arguments) -> None:
    case = Case(args.build, SYNOD_ETCD, value=32_000)
    capacity = find_capacity(case)
    usual = offer(case, capacity, capacity)
    print(f" 1 times: {usual}")
    overloaded = offer(case, 10 * capacity, capacity)
    print(f"10 times: {overloaded}")
    assert usual.elections + overloaded.elections == 0, "there was an election"
    assert overloaded.memory <= 1.5 * usual.memory + 256e6, "memory grows with the load"


JOB = Job(run, programs=[SYNOD_ETCD, "examples/open_loop"])
