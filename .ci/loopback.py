"""A cluster of three members on loopback, for scripts that measure it."""

import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

MEMBERS = ("n1", "n2", "n3")
# The size of a datagram between machines.
REAL = 1232
IN_MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


def free_ports(count: int) -> int:
    """Returns the first of so many consecutive ports that are free for UDP and TCP."""
    for first in range(30000 + os.getpid() % 100 * 20, 32700, 20):
        try:
            for port in range(first, first + count):
                for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                    with socket.socket(type=kind) as it:
                        it.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first
    raise OSError("no ports are free")


@contextmanager
def running(words: Sequence[str]) -> Iterator["subprocess.Popen[bytes]"]:
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


@dataclass
class Cluster:
    program: str
    config: Path
    members: Mapping[str, "subprocess.Popen[bytes]"]

    def command(self, *words: str) -> list[str]:
        return [self.program, *words, "--config", str(self.config), "--json"]

    def load(self, clients: int, commands: int, *options: str) -> Any:
        words = self.command("load", f"--clients={clients}", f"--commands={commands}", *options)
        return json.loads(subprocess.check_output(words))

    def seconds(self) -> dict[str, float]:
        """The processor time of each member, from the clock that Linux has for each process."""
        return {name: time.clock_gettime(~it.pid << 3 | 2) for name, it in self.members.items()}

    def written(self) -> int:
        """The bytes that all members have written to files."""
        files = (Path(f"/proc/{it.pid}/io").read_text().split() for it in self.members.values())
        return sum(int(words[words.index("wchar:") + 1]) for words in files)

    def by_work(self) -> list[str]:
        """The primary, a follower of the quorum that it asks first, and the other follower."""
        before = self.seconds()
        self.load(1, 1000)
        after = self.seconds()
        return sorted(MEMBERS, key=lambda name: before[name] - after[name])


@contextmanager
def cluster(
    program: str, *, is_real: bool, folder: str | None = IN_MEMORY, before: Mapping[str, Sequence[str]] | None = None
) -> Iterator[Cluster]:
    """A real cluster has keys, and datagrams as between machines. `before` has words that precede a member's command."""
    with tempfile.TemporaryDirectory(dir=folder) as top, ExitStack() as processes:
        init = [program, "init", "cluster", f"--port={free_ports(6)}", *([] if is_real else ["--no-keys"])]
        subprocess.run(init, cwd=top, check=True, capture_output=True)
        config = Path(top, "cluster", "cluster.toml")
        config.write_text(config.read_text() + (f"\n[network]\ndatagram = {REAL}\n" if is_real else ""))
        start = {name: [*(before or {}).get(name, []), program, "node", name, "--config", str(config)] for name in MEMBERS}
        started = Cluster(program, config, {name: processes.enter_context(running(it)) for name, it in start.items()})
        started.load(1, 100, "--timeout=30")
        yield started
