"""A cluster of 0.1.3 is upgraded, rolled back and upgraded again under load and loss, until it encrypts.

Five members each lose 2 % of their packets, and a client of 0.1.3 puts all the time. One member is down at first. Then
it follows, and another one misses the switch to the new version. No put may fail, or be applied twice.
"""

import json
import time
from pathlib import Path
from typing import Any

from ..cluster import Cluster, on_machines
from ..jobs import Arguments, Job
from ..load import steady_load
from ..packets import captured, drop, heal, lose
from ..processes import soon

# In percent.
LOSS = 2
# A frame has its kind in its bytes 4 and 5, and follows the header of UDP (8 bytes) and that of its key (22).
NO_GOSSIP = f"iifname eth meta l4proto udp @th,{(8 + 22 + 4) * 8},16 != 0x{b'sg'.hex()}"
# Gossip is longer than this only if it brings the members of a new epoch.
LONG_DATAGRAMS = "iifname eth udp length > 250"
OLD_VERSION, NEW_VERSION = 7, 8
# The cluster switches once all members have spoken the new version for so many seconds.
SWITCH_DELAY = 30


def membership(cluster: Cluster) -> Any:
    """Returns an empty list of members while nobody answers."""
    return json.loads(cluster.run("member", "list", "--json").stdout or '{"members": [], "version": null}')


def restart(cluster: Cluster, name: str, program: Path, version: int) -> None:
    """Restarts a member with this program, and waits until it takes part and speaks this version."""

    def is_back() -> bool:
        found = (member for member in membership(cluster)["members"] if member["name"] == name)
        roles = [member[role] for member in found for role in ("leader", "acceptor")]
        return bool(roles) and all(role["speaks"] == version and role["state"] in ("up", "primary") for role in roles)

    cluster.stop(name)
    cluster.member_program = program
    cluster.start(name)
    assert soon(is_back, 30), f"{name} does not come back:\n{cluster.run('member', 'list').stdout}"


def roll(cluster: Cluster, new: Path, old: Path) -> None:
    *others, last = cluster.members
    cluster.kill(last)
    for program, version in ((new, NEW_VERSION), (old, OLD_VERSION), (new, NEW_VERSION)):
        for name in others:
            restart(cluster, name, program, version)
        print(f"{last} is down, and the others speak version {version}")
    time.sleep(SWITCH_DELAY + 2)
    assert membership(cluster)["version"] == OLD_VERSION, "the cluster has switched without its last member"
    restart(cluster, last, new, NEW_VERSION)


def switch(cluster: Cluster, new: Path) -> None:
    """The switch waits until all members tell their version. So the one that is to miss it hears only that question."""
    deaf = cluster.follower()
    time.sleep(SWITCH_DELAY - 10)
    drop(NO_GOSSIP, at=deaf)
    drop(LONG_DATAGRAMS, at=deaf)
    assert membership(cluster)["version"] == OLD_VERSION, f"the cluster has switched before {deaf} was deaf"
    has_switched = soon(lambda: membership(cluster)["version"] == NEW_VERSION, SWITCH_DELAY)
    assert has_switched, f"the cluster does not switch while {deaf} is deaf"
    cluster.kill(deaf)
    assert not knows_of_switch(cluster, deaf), f"{deaf} has not missed the switch"
    heal(at=deaf)
    lose(LOSS, at=deaf)
    restart(cluster, deaf, new, NEW_VERSION)
    cluster.wait_until_healthy()
    assert knows_of_switch(cluster, deaf), f"{deaf} does not learn of the switch"
    print(f"the cluster has switched, and {deaf} has learned of it afterwards")


def knows_of_switch(cluster: Cluster, name: str) -> bool:
    return f"and version {NEW_VERSION} of the protocol" in cluster.log_of(name).read_text()


def readable_packets(cluster: Cluster) -> int:
    with captured() as packets:
        cluster.must("put", "ready", "secret-value")
    return sum(b"secret-value" in packet for packet in packets)


def run(args: Arguments) -> None:
    with on_machines(args.earlier, 5) as cluster:
        assert readable_packets(cluster) > 0, "the earlier program encrypts"
        for name in cluster.members:
            lose(LOSS, at=name)
        before = cluster.position("ready")
        with steady_load(cluster, 4, 200, "--value=3000", "--keys=10", "--timeout=10") as puts:
            roll(cluster, args.synod, args.earlier)
            switch(cluster, args.synod)
        print(f"the earlier client: {puts}")
        assert cluster.position("ready") == before + puts.done, "the log has other commands than the puts"
        assert readable_packets(cluster) > 0, "the earlier client encrypts"
        cluster.program = args.synod
        assert readable_packets(cluster) == 0, "the members or the new client do not encrypt"
        print("no packet shows a value of the new client")


JOB = Job(run, needs="earlier")
