"""What an idle member costs, beside one of etcd, and how long a put waits if its primary is killed.

All clusters run at the same time, so that the machine's speed is the same for all. Members encrypt what they send.
"""

import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..cluster import PATIENTLY, Cluster, on_machines
from ..etcd import ETCD, SYNOD_ETCD
from ..jobs import Arguments, Job
from ..machines import address_of, on
from ..members import MEMBERS, Members
from ..processes import Words, seconds_of, soon, wake_ups
from ..tables import heading, number, row, spread

SECONDS = 5
GROUPS = 10
# A start leaves work for some seconds, such as the search for the size of packets.
SETTLING = 10


class Store(Members):
    """Three members of etcd or of synod-etcd, with the same options. They have two ports from `port` on."""

    def __init__(self, folder: Path, program: str | Path, port: int) -> None:
        super().__init__(folder)
        self.program = program
        self.port = port

    def command_of(self, name: str) -> Words:
        peer_urls = {member: f"https://{address_of(member)}:{self.port + 1}" for member in MEMBERS}
        client_url = f"http://{address_of(name)}:{self.port}"
        founders = ",".join(f"{member}={url}" for member, url in peer_urls.items())
        words = [*on(name), self.program, f"--name={name}", f"--initial-cluster={founders}", "--peer-auto-tls"]
        words += [f"--listen-peer-urls={peer_urls[name]}", f"--initial-advertise-peer-urls={peer_urls[name]}"]
        return [*words, f"--listen-client-urls={client_url}", f"--advertise-client-urls={client_url}"]


class Groups(Members):
    """Three processes, of which each has one member of each of many clusters."""

    def __init__(self, folder: Path, build: Path) -> None:
        super().__init__(folder)
        self.program = build / "examples/groups"
        self.groups = [folder / f"group{group}" for group in range(GROUPS)]
        hosts = [f"--host={address_of(name)}" for name in MEMBERS]
        for port, group in enumerate(self.groups):
            Cluster(build / "synod", group, *hosts, f"--port={8000 + 10 * port}")

    def command_of(self, name: str) -> Words:
        return [*on(name), self.program, name, *self.groups]


@contextmanager
def started(members: Members, ready: str) -> Iterator[Members]:
    """Starts all members, and waits until each has logged these words."""
    with members:
        members.start(*MEMBERS)
        are_ready = soon(lambda: all(ready in members.log_of(name).read_text() for name in MEMBERS), 60)
        assert are_ready, f"not all members have logged '{ready}'"
        yield members


def megabytes_of_member(members: Members) -> float:
    """Counts the lengths of the files in the members' folders, with holes."""
    files = [file for file in members.folder.glob("*/**/*") if file.is_file()]
    return sum(file.stat().st_size for file in files) / len(MEMBERS) / 1e6


def costs(clusters: Mapping[str, Members]) -> dict[str, tuple[float, float]]:
    """Returns for the average process of each cluster its percent of a core, and its wake-ups in a second."""

    def totals(members: Members) -> tuple[float, int]:
        members.check_that_all_run()
        return members.processor_seconds(), sum(map(wake_ups, members.members.values()))

    before = {name: totals(members) for name, members in clusters.items()}
    share = len(MEMBERS) * seconds_of(lambda: time.sleep(SECONDS))
    after = {name: totals(members) for name, members in clusters.items()}
    return {
        name: (100 * (seconds - before[name][0]) / share, (count - before[name][1]) / share)
        for name, (seconds, count) in after.items()
    }


def failover(cluster: Cluster) -> float:
    """Kills the primary of an idle cluster, and returns the milliseconds until a put is done."""
    primary = cluster.primary()
    time.sleep(1)
    cluster.kill(primary)
    took = seconds_of(lambda: cluster.must("put", "key", "value", PATIENTLY))
    cluster.start(primary)
    cluster.wait_until_healthy()
    return 1000 * took


def run(args: Arguments) -> None:
    with on_machines(args.synod, folder=None) as cluster:
        with ExitStack() as others:

            def folder() -> Path:
                return Path(others.enter_context(tempfile.TemporaryDirectory()))

            to_start = {
                SYNOD_ETCD: started(Store(folder(), args.build / SYNOD_ETCD, 2379), "ready for clients"),
                ETCD: started(Store(folder(), ETCD, 2479), "ready to serve client requests"),
                f"{GROUPS} clusters in a process": started(Groups(folder(), args.build), "ready"),
            }
            clusters: dict[str, Members] = {"synod": cluster}
            clusters |= {name: others.enter_context(members) for name, members in to_start.items()}
            time.sleep(SETTLING)
            rounds = [costs(clusters) for _ in range(args.rounds)]
            heading("an idle member of", "% of a core", "wake-ups a second", "MB of files")
            for name, members in clusters.items():
                percents, counts = zip(*(figures[name] for figures in rounds), strict=True)
                row(name, spread(percents), spread(counts), number(megabytes_of_member(members)))
        pauses = spread(failover(cluster) for _ in range(args.rounds))
        print(f"\nIf the primary of an idle cluster is killed, the next put takes {pauses} ms.")


JOB = Job(run, programs=[SYNOD_ETCD, "examples/groups"], tools=[ETCD], rounds=7)
