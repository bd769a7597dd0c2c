"""A cluster of 0.1.4 is upgraded, all at once and one member after the other, and loses no put.

A new member names an old member and an old client in its log. The old program refuses the folder afterwards.
"""

from pathlib import Path

from ..cluster import PATIENTLY, Cluster, on_machines
from ..jobs import Arguments, Job
from ..processes import soon

NAMES_THE_OLD = "runs synod 0.1.4 or earlier"


def put(cluster: Cluster, program: Path, key: str) -> None:
    cluster.program = program
    cluster.must("put", key, key, PATIENTLY)


def restart(cluster: Cluster, program: Path, *names: str) -> None:
    cluster.stop(*names)
    cluster.member_program = program
    cluster.start(*names)


def check_that_it_is_named(cluster: Cluster, who: str) -> None:
    is_named = soon(lambda: NAMES_THE_OLD in cluster.log_of("n1").read_text(), 60)
    assert is_named, f"n1 does not name an old {who}"


def all_at_once(cluster: Cluster, new: Path, old: Path) -> list[str]:
    cluster.stop()
    restart(cluster, new, *cluster.members)
    assert cluster.run("get", "before", "--timeout=3").returncode != 0, f"{old} is answered"
    check_that_it_is_named(cluster, "client")
    return []


def one_after_the_other(cluster: Cluster, new: Path, old: Path) -> list[str]:
    """Puts while the old program has the majority, and while the new one has."""
    restart(cluster, new, "n1")
    check_that_it_is_named(cluster, "member")
    put(cluster, old, "by-the-old")
    restart(cluster, new, "n2")
    put(cluster, new, "by-the-new")
    restart(cluster, new, "n3")
    return ["by-the-old", "by-the-new"]


def run(args: Arguments) -> None:
    for upgrade in (all_at_once, one_after_the_other):
        with on_machines(args.earlier) as cluster:
            put(cluster, args.earlier, "before")
            keys = ["before", *upgrade(cluster, args.synod, args.earlier)]
            put(cluster, args.synod, "after")
            cluster.wait_until_healthy()
            for key in keys:
                assert cluster.must("get", key) == key, f"the put of {key} is lost"
            restart(cluster, args.earlier, "n1")
            assert cluster.members["n1"].wait(60) != 0, "the old program ends as if all were well"
            refusal = cluster.log_of("n1").read_text().splitlines()[-1]
            restart(cluster, args.synod, "n1")
            cluster.wait_until_healthy()
            print(f"{upgrade.__name__.replace('_', ' ')}: no put is lost, and 0.1.4 then says: {refusal}")


JOB = Job(run, needs="earlier")
