"""A fault for each rule in docs/alerts.yml, and for each state in docs/troubleshooting.md."""

import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

from ..machines import configure
from ..members import MEMBERS
from .watched import SNAPSHOT, Watched


def pause_in_turn(cluster: Watched) -> None:
    for member in 15 * list(cluster.members.values()):
        member.send_signal(signal.SIGSTOP)
        time.sleep(0.6)
        member.send_signal(signal.SIGCONT)


def panic_alone(cluster: Watched) -> None:
    """The store never panics, so this makes up what the member knows about that."""
    cluster.kill("n1")
    (cluster.folder / "data/n1/leader/panics").write_text("final 3\n")
    cluster.restart("n1")


def panic_among_deaf_leaders(cluster: Watched) -> None:
    """Leaves the acceptors their links, so that commands are still decided."""
    cluster.hand_over("n1")
    cluster.drop([2, 4], above=0)
    cluster.switch_on("apply-panics", "n1")


def lose_all_snapshots(cluster: Watched) -> None:
    cluster.fill_log()
    cluster.kill(*MEMBERS)
    for file in cluster.folder.glob("data/*/leader/snapshot-*"):
        file.unlink()
    cluster.restart(*MEMBERS)


def narrow_link(cluster: Watched, roles: list[int]) -> None:
    cluster.hand_over("n1")
    cluster.drop(roles, above=1000)
    # A single short value would get through in the small packets with which QUIC probes after a loss.
    cluster.begin("load --clients 4 --value 30000 --rate 4 --keys 1 --timeout 3600")


def starve_proposals(cluster: Watched) -> None:
    """Lets heartbeats pass to all acceptors, while one proposal takes many seconds."""
    cluster.light_load.kill()
    cluster.drop([1, 3, 5], above=300, only="limit rate over 4 kbytes/second")
    cluster.begin("load --clients 1 --keys 1 --value 30000 --commands 100000 --timeout 3600")


def fill_store(cluster: Watched) -> None:
    cluster.begin("load --value 1000 --commands 2000")


def hang_snapshots(cluster: Watched) -> None:
    cluster.switch_on("snapshot-hangs", *MEMBERS)
    cluster.begin("load --clients 1 --keys 1 --value 30000 --commands 3000 --rate 100 --timeout 3600")


def upgrade_while_one_is_down(cluster: Watched) -> None:
    cluster.light_load.kill()
    cluster.kill(*MEMBERS)
    cluster.switch_on("newer", "n1", "n2")
    cluster.restart("n1", "n2")
    cluster.begin(f"propose {40_000 * 'x'} --timeout 3600", cluster.member_program)


def start_alone(cluster: Watched) -> None:
    cluster.kill(*MEMBERS)
    cluster.restart("n1")


def cut_off_member(cluster: Watched) -> None:
    cluster.hand_over("n1")
    cluster.drop([4, 5], above=0)


def slow_link(cluster: Watched) -> None:
    cluster.hand_over("n1")
    cluster.drop([4, 5], above=300, only="limit rate over 40 kbytes/second")
    cluster.begin("load --clients 4 --keys 10 --value 1000 --rate 100 --commands 100000 --timeout 3600")


def fail_snapshots(cluster: Watched) -> None:
    cluster.switch_on("snapshot-fails", "n3")
    cluster.fill_log()


def fail_restores(cluster: Watched) -> None:
    cluster.kill("n3")
    cluster.fill_log()
    cluster.switch_on("restore-fails", "n3")
    cluster.restart("n3")


def set_clock_ahead(cluster: Watched) -> None:
    cluster.before["n1"] = [*cluster.before["n1"], "AHEAD=5"]
    cluster.restart("n1")


def shrink_disk(cluster: Watched) -> None:
    configure(f"mount -o remount,size=250M '{cluster.folder}/data'")


def use_wrong_key(cluster: Watched) -> None:
    cluster.must("init", "other")
    cluster.begin("get k --timeout 600 --key-file other/cluster.keys")


@dataclass(frozen=True)
class Fault:
    alert: str
    cause: Callable[[Watched], object]
    # What a member must log. `synod status` must then end with 1.
    logs: str | None = None
    of_application: bool = False
    # The bytes of log after which a member saves a snapshot.
    snapshot: int = SNAPSHOT


FAULTS = {
    "no-quorum": Fault("SynodNoQuorum", lambda cluster: cluster.kill("n1", "n2"), "the quorum is lost"),
    "all-down": Fault("SynodNoQuorum", lambda cluster: cluster.kill(*MEMBERS)),
    "no-snapshot": Fault("SynodNoQuorum", lose_all_snapshots, "no leader sends a snapshot of it"),
    "narrow-quorum": Fault("SynodNoQuorum", lambda cluster: narrow_link(cluster, [1, 3, 5]), "the quorum is lost"),
    "undecided": Fault("SynodRefusesWrites", starve_proposals, "has got no proposal decided"),
    "store-full": Fault("SynodRefusesWrites", fill_store, "the store has reached its limit"),
    "log-full": Fault("SynodRefusesWrites", hang_snapshots, "until its snapshot is on disk", of_application=True),
    "old-version": Fault(
        "SynodRefusesWrites", upgrade_while_one_is_down, "wait for the new version", of_application=True
    ),
    "closed": Fault(
        "SynodApplicationDown",
        lambda cluster: cluster.switch_on("closed", "n1"),
        "application says: closed",
        of_application=True,
    ),
    "backlog": Fault(
        "SynodApplicationDegraded",
        lambda cluster: cluster.switch_on("backlog", "n1"),
        "says: backlog",
        of_application=True,
    ),
    "member-down": Fault("SynodMemberDown", lambda cluster: cluster.kill("n1"), "is silent"),
    "paused": Fault("SynodPeerSilent", lambda cluster: cluster.members["n1"].send_signal(signal.SIGSTOP), "is silent"),
    "disk-hangs": Fault("SynodStalled", lambda cluster: cluster.delay(1_000_000), "has hung"),
    "apply-hangs": Fault(
        "SynodStalled", lambda cluster: cluster.switch_on("apply-hangs", "n3"), "has hung", of_application=True
    ),
    "not-admitted": Fault("SynodNoProgress", start_alone, "does not take part yet"),
    "no-primary": Fault("SynodNoProgress", cut_off_member, "has heard of no primary"),
    "narrow-leader": Fault("SynodNoProgress", lambda cluster: narrow_link(cluster, [4, 5]), "has got none of them"),
    "narrow-acceptor": Fault("SynodPeerSilent", lambda cluster: narrow_link(cluster, [5]), "is silent"),
    # With snapshots, the member behind the slow link would keep up by fetching the small state.
    "slow-link": Fault("SynodNoProgress", slow_link, "has come no closer", snapshot=100_000_000),
    "snapshots-fail": Fault("SynodMemberDegraded", fail_snapshots, "cannot save a snapshot", of_application=True),
    "restores-fail": Fault("SynodMemberDegraded", fail_restores, "cannot restore a snapshot", of_application=True),
    "panic-in-doubt": Fault(
        "SynodMemberDegraded", panic_among_deaf_leaders, "holds its replies back", of_application=True
    ),
    "panic-differs": Fault("SynodStateDiffers", panic_alone, "has another state"),
    "digest-differs": Fault(
        "SynodStateDiffers",
        lambda cluster: cluster.switch_on("apply-forgets", "n3"),
        "has another state",
        of_application=True,
    ),
    "slow-disk": Fault("SynodSlowDisk", lambda cluster: cluster.delay(200), "the disk is slow"),
    "clocks-differ": Fault("SynodClocksDiffer", set_clock_ahead),
    "disk-filling": Fault("SynodDiskFilling", shrink_disk),
    "store-filling": Fault("SynodStoreFilling", lambda cluster: cluster.begin("load --value 1000 --commands 800")),
    "wrong-key": Fault("SynodWrongKey", use_wrong_key),
    "key-expires": Fault("SynodKeyExpires", lambda cluster: cluster.begin("auth add soon --role reader --valid 6d")),
    "many-elections": Fault("SynodManyElections", pause_in_turn),
}
