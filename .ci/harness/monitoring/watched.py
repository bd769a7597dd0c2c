"""Runs three members under a light load, with a Prometheus of their own and with switches for faults."""

import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from ..cluster import PATIENTLY, Cluster
from ..load import load
from ..machines import configure
from ..members import MEMBERS
from ..packets import drop
from ..processes import Process, Words, preloading, running
from .prometheus import Prometheus, scraping

UNWELL = "examples/unwell"
SNAPSHOT = 200_000


class Watched(Cluster):
    light_load: Process
    prometheus: Prometheus

    def __init__(self, program: Path, folder: Path, number: int, has_keys: bool) -> None:
        """Takes its ports from the number, which no other cluster of the job may have."""
        self.has_keys = has_keys
        self.first_port = 7100 + 10 * number
        self.metrics = {member: 9100 + 10 * number + index for index, member in enumerate(MEMBERS)}
        super().__init__(program, folder, f"--port={self.first_port}", *([] if has_keys else ["--no-keys"]))

    def command_of(self, name: str) -> Words:
        return [*super().command_of(name), f"--metrics={self.metrics[name]}"]

    def mount_own_disk(self) -> None:
        """Moves the data to a disk in memory. It can shrink, and no other program makes it slow or fills it."""
        data = self.folder / "data"
        created = data.rename(self.folder / "created")
        configure(f"mount --mkdir -t tmpfs -o size=2G disk '{data}'")
        self.processes.callback(configure, f"umount --lazy '{data}'")
        shutil.copytree(created, data, dirs_exist_ok=True)

    def begin(self, words: str, program: Path | None = None) -> Process:
        """Starts a client, and does not wait for it."""
        command: Words = [program or self.program, *words.split()]
        return self.processes.enter_context(running(command, self.log_of("clients"), self.folder, self.environment()))

    def hand_over(self, member: str) -> None:
        self.must("member", "handover", member, PATIENTLY)

    def switch_on(self, fault: str, *members: str) -> None:
        """Switches on a fault of `unwell`."""
        for member in members:
            (self.folder / member).mkdir(exist_ok=True)
            (self.folder / member / fault).touch()

    def delay(self, milliseconds: int) -> None:
        """Makes each sync take so long."""
        (self.folder / "delay").write_bytes(bytes(milliseconds))

    def drop(self, roles: Sequence[int], above: int, only: str = "") -> None:
        """Drops the datagrams of more than so many bytes to these roles. Leaders have even numbers."""
        for role in roles:
            drop(f"udp dport {self.first_port + role} udp length > {above} {only}")

    def fill_log(self) -> None:
        """Writes so much that the log is trimmed."""
        load(self, 1, 40, "--keys=1", "--value=20000", PATIENTLY)
        time.sleep(2)


@contextmanager
def watched(
    build: Path, name: str, number: int, *, is_unwell: bool = False, has_keys: bool = True, snapshot: int = SNAPSHOT
) -> Iterator[Watched]:
    """Yields once the cluster is healthy, and Prometheus has seen it. `is_unwell` runs tests/fixtures/unwell.rs."""
    with (
        preloading(Path(__file__).with_name("slow.c")) as slow,
        tempfile.TemporaryDirectory() as top,
        Watched(build / "synod", Path(top, name), number, has_keys) as cluster,
    ):
        cluster.set("store", 1_000_000)
        cluster.set("snapshot", snapshot)
        cluster.limit_datagrams(1452)
        cluster.mount_own_disk()
        if is_unwell:
            cluster.member_program = build / UNWELL
        cluster.before = {member: [*slow, f"FAULTS={member}"] for member in MEMBERS}
        cluster.start(*MEMBERS)
        cluster.wait_until_healthy()
        cluster.light_load = cluster.begin("load --clients 1 --keys 10 --rate 2 --timeout 3600")
        prometheus = scraping(cluster.folder, cluster.metrics.values(), port=10_000 + number)
        cluster.prometheus = cluster.processes.enter_context(prometheus)
        yield cluster
