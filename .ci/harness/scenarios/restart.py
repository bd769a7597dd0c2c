"""A member of synod-etcd that restarts receives only what it has missed, and that once."""

import subprocess
import time

from .. import etcd
from ..etcd import SYNOD_ETCD
from ..jobs import Arguments, Job
from ..machines import on
from ..members import MEMBERS, Members
from ..network_loads import Puts, put
from ..packets import add_rule
from ..processes import soon

PUTS = Puts(clients=1, value=10_000, commands=250, seconds=600)
MAX_BYTES_FOR_NOTHING = 100_000


def received_by(member: str) -> int:
    table = subprocess.check_output([*on(member), "nft", "list table inet received"], text=True)
    return int(table.split(" bytes ")[1].split()[0])


def bytes_to_return(cluster: Members, member: str) -> int:
    """Starts a member. Returns what it receives by UDP until it has caught up, and for ten heartbeats more."""
    goal = etcd.revision(etcd.leader([other for other in MEMBERS if other != member]))
    before = received_by(member)
    cluster.start(member)
    assert soon(lambda: etcd.revision(member) >= goal, 60), f"{member} does not catch up"
    time.sleep(0.3)
    return received_by(member) - before


def run(args: Arguments) -> None:
    with etcd.synod_etcd_on_machines(args.build) as cluster:
        leader = etcd.leader()
        follower = cluster.other_than(leader)
        add_rule("received", "input", 'iifname != "lo" meta l4proto udp counter', at=follower)
        for has_missed in (False, True):
            if has_missed:
                cluster.kill(follower)
            assert put(args, leader, PUTS).done == PUTS.commands
            if not has_missed:
                assert soon(lambda: etcd.revision(follower) >= etcd.revision(leader), 60)
                cluster.kill(follower)
            missed = has_missed * PUTS.commands * PUTS.value
            received = bytes_to_return(cluster, follower)
            print(f"{follower} has missed {missed:,} bytes, and receives {received:,}")
            assert received <= max(MAX_BYTES_FOR_NOTHING, 1.25 * missed)


JOB = Job(run, programs=(SYNOD_ETCD, "examples/closed_loop"))
