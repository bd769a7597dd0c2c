"""A folder with machines, host names and processes, which all end with it."""

import json
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..jobs import Arguments
from ..machines import configure, machine, on
from ..processes import Process, Words, running, soon

# Neither a proxy nor an option of etcd may come from outside.
ENVIRONMENT = {"PATH": os.environ["PATH"]}


def address(number: int) -> str:
    return f"10.9.0.{number}"


def as_user(user: int) -> list[str]:
    """Returns the words that run a command without any privilege, and without a temporary folder."""
    drop = [f"--reuid={user}", f"--regid={user}", "--clear-groups", "--no-new-privs", "--bounding-set=-all"]
    return ["setpriv", *drop, "env", "TMPDIR=/nowhere"]


def flags(options: Mapping[str, str]) -> list[str]:
    return [f"--{name}={value}" for name, value in options.items()]


class Site:
    def __init__(self, folder: Path, program: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.program = program
        self.stack = stack
        self.processes: dict[str, Process] = {}
        self.hosts = {"localhost": "127.0.0.1"}
        self.machines: set[int] = set()

    def at(self, number: int) -> list[str]:
        """Returns the words that run a command on the machine with this number, which is made if necessary."""
        if number not in self.machines:
            self.machines.add(number)
            self.stack.enter_context(machine(f"n{number}", address(number)))
        return on(f"n{number}")

    def set_host(self, host: str, ip: str | None) -> None:
        if ip:
            self.hosts[host] = ip
        else:
            self.hosts.pop(host, None)
        (self.folder / "hosts").write_text("".join(f"{ip} {host}\n" for host, ip in self.hosts.items()))

    def start(self, name: str, words: Words, variables: Mapping[str, str] | None = None) -> None:
        self.stop(name)
        process = running(words, self.folder / f"{name}.log", self.folder, ENVIRONMENT | dict(variables or {}))
        self.processes[name] = self.stack.enter_context(process)

    def stop(self, *names: str) -> None:
        for name in names:
            if process := self.processes.pop(name, None):
                process.kill()
                process.wait()

    def run(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(words, cwd=self.folder, env=ENVIRONMENT, capture_output=True, text=True, check=False)

    def must(self, *words: str | Path) -> str:
        done = self.run(*words)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def insist(self, *words: str | Path) -> str:
        """Repeats a command until it works, as installers do."""
        last: list[subprocess.CompletedProcess[str]] = []

        def works() -> bool:
            last[:] = [self.run(*words)]
            return last[0].returncode == 0

        assert soon(works, 90, 0.3), f"{words}: {last[0].stdout}{last[0].stderr}"
        return last[0].stdout


def until(what: str, holds: Callable[[], bool]) -> None:
    assert soon(holds, 120, 0.3), f"in vain: {what}"


def passed(what: str) -> None:
    print(f"ok  {what}", flush=True)


class Etcdctl:
    """etcdctl at one endpoint. Each call is repeated until it works."""

    def __init__(self, site: Site, endpoint: str, *options: str) -> None:
        self.site = site
        self.words = ["etcdctl", f"--endpoints={endpoint}", "--command-timeout=10s", *options]

    def __call__(self, *words: str) -> str:
        return self.site.insist(*self.words, *words)

    def get(self, key: str) -> str:
        return self("get", key, "--print-value-only").strip()

    def voters(self) -> list[str]:
        """Returns the names of the members that have started, and are no learners."""
        members = json.loads(self("member", "list", "-w", "json"))["members"]
        return sorted(member["name"] for member in members if "name" in member and not member.get("isLearner"))

    def wait_for_voters(self, names: list[str]) -> None:
        until(f"the voters are {names}", lambda: self.voters() == names)

    def promote(self, name: str, member_id: str) -> None:
        """A call that has timed out may have had its effect."""

        def is_promoted() -> bool:
            self.site.run(*self.words, "member", "promote", member_id)
            return name in self.voters()

        until(f"{name} is promoted", is_promoted)

    def id_at(self, peer_url: str) -> str:
        return next(line for line in self("member", "list").splitlines() if f" {peer_url}," in line).split(",")[0]

    def add(self, name: str, peer_url: str, *options: str) -> str:
        """Returns the new member's --initial-cluster."""
        printed = self("member", "add", name, f"--peer-urls={peer_url}", *options)
        return printed.split('ETCD_INITIAL_CLUSTER="')[1].split('"')[0]


@contextmanager
def site_of(args: Arguments) -> Iterator[Site]:
    """Prints the end of each log if the job fails."""
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        folder = Path(name)
        folder.chmod(0o755)
        site = Site(folder, args.build / "synod-etcd", stack)
        site.set_host("localhost", "127.0.0.1")
        (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        for file in ("hosts", "resolv.conf"):
            configure(f"mount --bind {folder / file} /etc/{file}")
        try:
            yield site
        except Exception:
            for log in sorted(folder.glob("*.log")):
                for line in log.read_text(errors="replace").splitlines()[-8:]:
                    print(f"{log.stem}: {line[:400]}")
            raise
