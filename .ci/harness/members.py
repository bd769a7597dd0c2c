"""The processes of a cluster, whichever store they run."""

import os
import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from .processes import Process, Words, processor_seconds, running

MEMBERS = ("n1", "n2", "n3")
# Where journals are by default. On a disk, a sync that stalls would look like a delay by the network.
IN_MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


class Members(ABC):
    """All processes end with the `with` block. If that fails, the end of each log is printed."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.members: dict[str, Process] = {}
        self.processes = ExitStack()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self.processes.close()
        if isinstance(error, Exception):
            for name in self.members:
                lines = self.log_of(name).read_text().splitlines()[-12:]
                print("\n".join([f"-- the log of {name} in {self.folder.name} ends with:", *lines]), file=sys.stderr)

    @abstractmethod
    def command_of(self, name: str) -> Words:
        """Returns the command that starts a member."""

    def environment(self) -> dict[str, str]:
        """Leaves out the variables with which the user points a store to a cluster of their own."""
        return {name: value for name, value in os.environ.items() if not name.startswith(("SYNOD_", "ETCD_"))}

    def log_of(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def logs(self) -> str:
        return "".join(self.log_of(name).read_text() for name in self.members)

    def other_than(self, member: str) -> str:
        return next(name for name in self.members if name != member)

    def start(self, *names: str, options: Sequence[str] = ()) -> None:
        for name in names:
            member = running([*self.command_of(name), *options], self.log_of(name), self.folder, self.environment())
            self.members[name] = self.processes.enter_context(member)

    def kill(self, *names: str) -> None:
        for name in names:
            self.members[name].kill()
            self.members[name].wait()

    def stop(self, *names: str) -> None:
        """Tells one member after the other to stop, and waits for it. Without names, all stop."""
        for name in names or self.members:
            self.members[name].terminate()
            self.members[name].wait()

    def restart(self, *names: str) -> None:
        """Kills members, and starts them again. Without names, these are all."""
        names = names or tuple(self.members)
        self.kill(*names)
        self.start(*names)

    def check_that_all_run(self) -> None:
        for name, process in self.members.items():
            assert process.poll() is None, f"{name} has ended with {process.returncode}"

    def elections(self) -> int:
        """Counts the elections that were won, in the logs of either store."""
        return len(re.findall("primary from now on|became leader at term", self.logs()))

    def processor_seconds(self) -> float:
        """Returns the processor time of all members together."""
        return sum(map(processor_seconds, self.members.values()))
