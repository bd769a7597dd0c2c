"""Starts etcd on the machines of machines.py, and observes any store there: its leader, elections and traffic."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from machines import MEMBERS, Process, address_of, configure, install, machine, on, running, soon


def prepare_etcd() -> None:
    """Installs Debian's etcd unless PATH has one."""
    if not shutil.which("etcd") and not install("etcd-server", "etcd-client"):
        sys.exit("cannot install etcd")


def configure_stores() -> None:
    """Sets the variables that both stores read. They keep all revisions, and only the script can reach their networks."""
    os.environ.update(ETCD_LISTEN_CLIENT_URLS="http://0.0.0.0:2379", ETCD_QUOTA_BACKEND_BYTES=str(8 << 30))


def client_url(member: str) -> str:
    return f"http://{address_of(member)}:2379"


def call(member: str, route: str, request: Any) -> Any:
    """Calls a route of the JSON API. Returns `None` if the member does not answer, or refuses."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"{client_url(member)}/v3/{route}", json.dumps(request).encode(), timeout=2) as response:
            return json.load(response)
    except OSError:
        return None


def revision(member: str) -> int:
    """Returns the revision that a member has applied, or 0 if it does not answer."""
    status = call(member, "maintenance/status", {})
    return int(status["header"].get("revision", 0)) if status else 0


def leader(members: Sequence[str] = MEMBERS) -> str:
    """Waits until one of the members calls itself the leader."""

    def leads(member: str) -> bool:
        status = call(member, "maintenance/status", {})
        return bool(status and status.get("leader") == status["header"]["member_id"])

    found: list[str] = []

    def has_leader() -> bool:
        found.extend(filter(leads, members))
        return bool(found)

    if not soon(has_leader, 30):
        raise TimeoutError("no member leads")
    return found[0]


def elections(folder: Path) -> int:
    """Counts the elections that were won, in the logs of either store."""
    logs = "".join((folder / f"{name}.log").read_text() for name in MEMBERS)
    return len(re.findall("primary from now on|became leader at term", logs))


def count_bytes_to_peers(member: str) -> None:
    peers = ", ".join(address_of(peer) for peer in MEMBERS if peer != member)
    chain = "add table ip peers; add chain ip peers out { type filter hook output priority 0; }"
    configure(f"{' '.join(on(member))} nft '{chain}; add rule ip peers out ip daddr {{ {peers} }} counter'")


def bytes_between_members() -> int:
    """Returns what the members have sent to each other since `count_bytes_to_peers`."""
    rules = (subprocess.check_output([*on(name), "nft", "list", "table", "ip", "peers"], text=True) for name in MEMBERS)
    return sum(int(text.split(" bytes ")[1].split()[0]) for text in rules)


class Etcd:
    """The members of etcd, with their default timing. Each has its data in NAME.etcd, and logs to NAME.log."""

    def __init__(self, folder: Path, has_tls: bool, options: Sequence[str]) -> None:
        self.folder = folder
        self.scheme = "https" if has_tls else "http"
        self.options = [*options, *(["--peer-auto-tls"] if has_tls else [])]
        self.members: dict[str, Process] = {}
        self.processes = ExitStack()

    def peer_url(self, member: str) -> str:
        return f"{self.scheme}://{address_of(member)}:2380"

    def start(self, *names: str, options: Sequence[str] = ()) -> None:
        founders = ",".join(f"{name}={self.peer_url(name)}" for name in MEMBERS)
        for name in names:
            words = [*on(name), "etcd", f"--name={name}", f"--initial-cluster={founders}", *self.options, *options]
            words += [f"--listen-peer-urls={self.peer_url(name)}", f"--initial-advertise-peer-urls={self.peer_url(name)}"]
            words += [f"--advertise-client-urls={client_url(name)}"]
            self.members[name] = self.processes.enter_context(running(words, self.folder / f"{name}.log", self.folder))

    def kill(self, *names: str) -> None:
        for name in names:
            self.members[name].kill()
            self.members[name].wait()


@contextmanager
def etcd_on_machines(folder: str | None, *options: str, has_tls: bool = False) -> Iterator[Etcd]:
    """Runs each member on a machine of its name. `has_tls` is about the connections between members."""
    with ExitStack() as made:
        for name in MEMBERS:
            made.enter_context(machine(name, address_of(name)))
        etcd = Etcd(Path(made.enter_context(tempfile.TemporaryDirectory(dir=folder))), has_tls, options)
        with etcd.processes:
            etcd.start(*MEMBERS)
            leader()
            yield etcd
