"""Replays what kubespray's roles `etcd` and `recover_control_plane` do, as of January 2027. Ansible itself is not run."""

import re
import shutil
import socket

from ..jobs import Arguments
from .certificates import AUTHORITY, BOTH_USES, RSA, issue, showing
from .site import Etcdctl, Site, address, passed, site_of

# The variable `etcd_version`.
VERSION = "3.6.18"


def peer_url(n: int) -> str:
    return f"https://{address(n)}:2380"


def variables(n: int, members: tuple[int, ...], state: str) -> dict[str, str]:
    """Returns /etc/etcd.env, with our one variable in `etcd_extra_vars`."""
    own = {
        "DATA_DIR": f"etcd{n}",
        "ADVERTISE_CLIENT_URLS": f"https://{address(n)}:2379",
        "INITIAL_ADVERTISE_PEER_URLS": peer_url(n),
        "INITIAL_CLUSTER_STATE": state,
        "METRICS": "basic",
        "LISTEN_CLIENT_URLS": f"https://{address(n)}:2379,https://127.0.0.1:2379",
        "ELECTION_TIMEOUT": "5000",
        "HEARTBEAT_INTERVAL": "250",
        "INITIAL_CLUSTER_TOKEN": "k8s_etcd",
        "LISTEN_PEER_URLS": peer_url(n),
        "NAME": f"etcd{n}",
        "INITIAL_CLUSTER": ",".join(f"etcd{member}={peer_url(member)}" for member in members),
        "AUTO_COMPACTION_RETENTION": "8",
        "SNAPSHOT_COUNT": "100000",
        "QUOTA_BACKEND_BYTES": "2147483648",
        "MAX_REQUEST_BYTES": "1572864",
        "LOG_LEVEL": "info",
        "MAX_SNAPSHOTS": "5",
        "MAX_WALS": "5",
        "FEATURE_GATES": "InitialCorruptCheck=True",
        "WATCH_PROGRESS_NOTIFY_INTERVAL": "5s",
        "ADVERTISE_VERSION": VERSION,
    }
    for side in ("", "PEER_"):
        files = {"TRUSTED_CA_FILE": "ca.crt", "CERT_FILE": "member.crt", "KEY_FILE": "member.key"}
        own |= {side + name: value for name, value in (files | {"CLIENT_CERT_AUTH": "True"}).items()}
    return {f"ETCD_{name}": value for name, value in own.items()} | {"ETCDCTL_ENDPOINTS": "https://127.0.0.1:2379"}


def start_units(site: Site, starting: tuple[int, ...], members: tuple[int, ...], state: str) -> None:
    """Waits as systemd does for units of the type `notify`."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        path = site.folder / "notify"
        path.unlink(missing_ok=True)
        systemd.bind(str(path))
        systemd.settimeout(90)
        for n in starting:
            own = variables(n, members, state) | {"NOTIFY_SOCKET": str(path)}
            site.start(f"etcd{n}", [*site.at(n), site.program], own)
        for n in starting:
            assert systemd.recv(100).startswith(b"READY=1")
            site.insist("curl", "-sf", *showing("member"), f"https://{address(n)}:2379/health")


def run(args: Arguments) -> None:
    with site_of(args) as site:
        issue(site.folder, "ca", None, AUTHORITY, key=RSA)
        names = ",".join(f"IP:{ip}" for ip in ("127.0.0.1", address(1), address(2), address(3)))
        issue(site.folder, "member", "ca", BOTH_USES, f"subjectAltName=DNS:localhost,{names}", key=RSA)
        ctl = Etcdctl(site, f"https://{address(1)}:2379", *showing("member"))

        def check_cluster() -> None:
            ctl("endpoint", "--cluster", "status")
            ctl("endpoint", "--cluster", "health")
            ctl.wait_for_voters(["etcd1", "etcd2", "etcd3"])
            assert ctl.get("kept") == "yes"

        def join(n: int, members: tuple[int, ...]) -> None:
            shutil.rmtree(site.folder / f"etcd{n}")
            ctl.add(f"etcd{n}", peer_url(n))
            assert address(n) in ctl("member", "list")
            start_units(site, (n,), members, "existing")

        assert re.search(r"etcd Version: ([0-9]+\.[0-9]+\.[0-9]+)", site.must(site.program, "--version"))
        start_units(site, (1, 2, 3), (1, 2, 3), "new")
        ctl("put", "kept", "yes")
        check_cluster()
        passed("three members start")

        ctl("snapshot", "save", "backup.db")
        start_units(site, (1, 2, 3), (1, 2, 3), "existing")
        check_cluster()
        passed("a second run takes a backup, and restarts them")

        site.stop("etcd3")
        ctl("member", "remove", ctl.id_at(peer_url(3)))
        join(3, (1, 2, 3))
        check_cluster()
        passed("a member is replaced")

        site.stop("etcd2", "etcd3")
        ctl("snapshot", "save", "snapshot.db")
        site.stop("etcd1")
        shutil.rmtree(site.folder / "etcd1")
        restore = [
            "--name",
            "etcd1",
            "--initial-cluster",
            f"etcd1={peer_url(1)}",
            "--initial-cluster-token",
            "k8s_etcd",
        ]
        restore += ["--initial-advertise-peer-urls", peer_url(1), "--data-dir", "etcd1"]
        site.must("etcdutl", "snapshot", "restore", "snapshot.db", *restore)
        start_units(site, (1,), (1,), "existing")
        join(2, (1, 2))
        join(3, (1, 2, 3))
        check_cluster()
        passed("a lost quorum is recovered from the snapshot of the last member")
