"""Starts clusters of synod or synod-etcd, on loopback or on machines, and runs synod's commands against them."""

import json
import os
import re
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

from .machines import address_of, machines_of, on
from .members import IN_MEMORY, MEMBERS, Members
from .processes import Process, Words, running, soon

# The size of a datagram between machines.
REAL_DATAGRAM = 1232
# Long enough for a failover on a busy machine.
PATIENTLY = "--timeout=60"
# On a busy machine, the default would make members that run look silent. Only a silent one uses this time up.
FOR_STATUS = "--timeout=3"


def free_ports(count: int) -> int:
    """Returns the first of so many consecutive ports that are free for UDP and TCP."""
    for first in range(30000 + os.getpid() % 100 * 20, 32700, 20):
        try:
            for port in range(first, first + count):
                for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                    with socket.socket(type=kind) as probe:
                        probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first
    raise OSError("no ports are free")


class Cluster(Members):
    """The folder that `synod init` has made, and the processes that run in it."""

    def __init__(self, program: Path, folder: Path, *options: str) -> None:
        """Runs `synod init` with these options, and starts no member."""
        super().__init__(folder)
        self.program = program
        self.member_program = program
        self.config = folder / "cluster.toml"
        # The words that precede the command of a member.
        self.before: dict[str, Sequence[str]] = {}
        init: Words = [program, "init", folder.name, *options]
        subprocess.run(init, cwd=folder.parent, check=True, stdout=subprocess.DEVNULL)

    def command_of(self, name: str) -> Words:
        return [*self.before.get(name, ()), self.member_program, "node", name]

    def set(self, key: str, value: int) -> None:
        """Changes a setting that the new file names, perhaps in a comment."""
        text, found = re.subn(rf"(?m)^(# )?{key} = \d+", f"{key} = {value}", self.config.read_text())
        assert found == 1, f"a new file names {key} {found} times"
        self.config.write_text(text)

    def limit_datagrams(self, size: int) -> None:
        self.config.write_text(self.config.read_text() + f"\n[network]\ndatagram = {size}\n")

    def run(self, *words: str, at: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command of synod, which may fail."""
        command: Words = [*on(at), self.program, *words]
        return subprocess.run(
            command, cwd=self.folder, env=self.environment(), capture_output=True, text=True, check=False
        )

    def must(self, *words: str, at: str | None = None) -> str:
        """Runs a command of synod, which must succeed. Returns its output."""
        done = self.run(*words, at=at)
        if done.returncode != 0:
            raise RuntimeError(f"synod {' '.join(words):.100} ends with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def running(self, *words: str, at: str | None = None) -> AbstractContextManager[Process]:
        """Runs a command of synod in the background, until the end of the `with` block. It logs to clients.log."""
        return running([*on(at), self.program, *words], self.log_of("clients"), self.folder, self.environment())

    def is_healthy(self, timeout: str = FOR_STATUS) -> bool:
        return self.run("status", timeout).returncode == 0

    def wait_until_healthy(self) -> None:
        if not soon(self.is_healthy, 60):
            raise RuntimeError(f"the cluster does not become healthy:\n{self.run('status', FOR_STATUS).stdout}")

    def status(self) -> Any:
        """Returns the status, also of a cluster that is not healthy."""
        return json.loads(self.run("status", "--json", FOR_STATUS).stdout)

    def findings(self, about: str) -> str:
        """Returns the words of the status on one subject."""
        return " ".join(finding["words"] for finding in self.status()["findings"] if finding["about"] == about)

    def primary(self) -> str:
        """Waits until the status names a primary."""
        words = ""

        def named() -> list[str]:
            return [name for name in self.members if f" {name} " in words]

        def is_named() -> bool:
            nonlocal words
            words = self.findings("primary")
            return bool(named())

        if not soon(is_named, 30):
            raise RuntimeError(f"the status names no primary: {words}")
        return named()[0]

    def follower(self) -> str:
        return self.other_than(self.primary())

    def ballot_round(self) -> int:
        """Returns the highest round that a leader knows. Each election raises it."""
        roles = self.status()["members"]
        leaders = [role["status"]["role"]["leader"] for role in roles if role["status"] and role["part"] == "leader"]
        return max(int(leader["ballot"]["round"]) for leader in leaders)

    @contextmanager
    def without_election(self) -> Iterator[None]:
        """Fails if there is an election during the `with` block."""
        before = self.ballot_round()
        yield
        after = self.ballot_round()
        assert after == before, f"there was an election: the round was {before}, and is {after}"

    def position(self, key: str) -> int:
        """Returns the number of applied commands, by a read of a key that exists."""
        return int(json.loads(self.must("get", key, "--json", PATIENTLY))["position"])

    def lose_disk(self, name: str) -> None:
        """Kills a member, and starts it with an empty disk. It takes part after `member replace`."""
        self.kill(name)
        # Deleting the files would keep the disk busy, which all members share.
        (self.folder / "data" / name).rename(tempfile.mkdtemp(dir=self.folder))
        self.start(name, options=["--join"])


@contextmanager
def new_cluster(
    program: Path, *options: str, folder: str | None = IN_MEMORY, name: str = "cluster"
) -> Iterator[Cluster]:
    """Makes a cluster below this folder, or below TMPDIR, and starts no member. Leaves no process and no file."""
    with (
        tempfile.TemporaryDirectory(dir=folder) as top,
        Cluster(program, Path(top, name).resolve(), *options) as cluster,
    ):
        yield cluster


@contextmanager
def on_loopback(
    program: Path, *, is_real: bool, folder: str | None = IN_MEMORY, before: Mapping[str, Sequence[str]] | None = None
) -> Iterator[Cluster]:
    """Runs three members, and needs no root. A real cluster has keys, and datagrams as between machines."""
    keys = [] if is_real else ["--no-keys"]
    with new_cluster(program, f"--port={free_ports(6)}", *keys, folder=folder) as cluster:
        if is_real:
            cluster.limit_datagrams(REAL_DATAGRAM)
        cluster.before.update(before or {})
        cluster.start(*MEMBERS)
        cluster.must("load", "--clients=1", "--commands=100", PATIENTLY)
        yield cluster


@contextmanager
def on_machines(
    program: Path,
    size: int = len(MEMBERS),
    *,
    names_timing: bool = True,
    settings: Mapping[str, int] | None = None,
    folder: str | None = IN_MEMORY,
    before: Sequence[str] = (),
) -> Iterator[Cluster]:
    """Runs each member on a machine of its name, with the file from `synod init --host`, or that without its timing.

    `settings` has other values for keys of that file. `before` precedes the command of each member.
    """
    names = [f"n{number}" for number in range(1, size + 1)]
    hosts = [f"--host={address_of(name)}" for name in names]
    with machines_of(names), new_cluster(program, *hosts, folder=folder) as cluster:
        if not names_timing:
            text, found = re.subn(r"\[timing\]\n(.+\n)+", "", cluster.config.read_text())
            assert found == 1, "a new file does not name its timing"
            cluster.config.write_text(text)
        for key, value in (settings or {}).items():
            cluster.set(key, value)
        cluster.before.update({name: [*on(name), *before] for name in names})
        cluster.start(*names, options=["--new"])
        cluster.wait_until_healthy()
        yield cluster
