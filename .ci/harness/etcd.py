"""Starts etcd on machines, and asks etcd or synod-etcd there for its leader and its revision."""

import json
import tempfile
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .cluster import Cluster, on_machines
from .machines import address_of, machines_of, on
from .members import IN_MEMORY, MEMBERS, Members
from .processes import Words, soon

ETCD, SYNOD_ETCD = "etcd", "synod-etcd"
# Precedes a member of either store. It keeps all revisions, and only the job can reach its network.
SETTINGS = ("env", "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379", f"ETCD_QUOTA_BACKEND_BYTES={8 << 30}")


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


def leads(member: str) -> bool:
    status = call(member, "maintenance/status", {})
    return bool(status and status.get("leader") == status["header"]["member_id"])


def leader(members: Sequence[str] = MEMBERS) -> str:
    """Waits until one of the members calls itself the leader."""
    found: list[str] = []

    def has_leader() -> bool:
        found.extend(filter(leads, members))
        return bool(found)

    if not soon(has_leader, 30):
        raise TimeoutError("no member leads")
    return found[0]


class Etcd(Members):
    """The members of etcd, with their default timing. Each has its data in NAME.etcd."""

    def __init__(self, folder: Path, has_tls: bool, options: Sequence[str]) -> None:
        super().__init__(folder)
        self.scheme = "https" if has_tls else "http"
        self.options = [*options, *(["--peer-auto-tls"] if has_tls else [])]

    def peer_url(self, member: str) -> str:
        return f"{self.scheme}://{address_of(member)}:2380"

    def command_of(self, name: str) -> Words:
        founders = ",".join(f"{member}={self.peer_url(member)}" for member in MEMBERS)
        words = [*on(name), *SETTINGS, "etcd", f"--name={name}", f"--initial-cluster={founders}", *self.options]
        words += [f"--listen-peer-urls={self.peer_url(name)}", f"--initial-advertise-peer-urls={self.peer_url(name)}"]
        return [*words, f"--advertise-client-urls={client_url(name)}"]


@contextmanager
def etcd_on_machines(*options: str, has_tls: bool = False, folder: str | None = IN_MEMORY) -> Iterator[Etcd]:
    """Runs each member on a machine of its name. `has_tls` is about the connections between members."""
    with (
        machines_of(MEMBERS),
        tempfile.TemporaryDirectory(dir=folder) as top,
        Etcd(Path(top), has_tls, options) as etcd,
    ):
        etcd.start(*MEMBERS)
        leader()
        yield etcd


@contextmanager
def synod_etcd_on_machines(
    build: Path, *, names_timing: bool = True, settings: dict[str, int] | None = None, folder: str | None = IN_MEMORY
) -> Iterator[Cluster]:
    program = build / SYNOD_ETCD
    with on_machines(program, names_timing=names_timing, settings=settings, folder=folder, before=SETTINGS) as cluster:
        log = cluster.log_of(cluster.primary())
        assert soon(lambda: "ready for clients" in log.read_text(), 30), "synod-etcd does not get ready"
        yield cluster
