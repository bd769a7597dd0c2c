"""Replays what Talos does with its etcd, as of December 2026. Talos itself is not run."""

import os
import shutil

from ..jobs import Arguments
from .certificates import AUTHORITY, BOTH_USES, issue, showing
from .site import Etcdctl, Site, address, as_user, flags, passed, site_of

USER = 60


def peer_url(n: int) -> str:
    return f"https://{address(n)}:2380"


def start(site: Site, n: int, members: str, state: str) -> None:
    options = {
        "name": f"cp{n}",
        "auto-tls": "false",
        "peer-auto-tls": "false",
        "data-dir": f"cp{n}",
        "listen-peer-urls": "https://0.0.0.0:2380",
        "listen-client-urls": "https://0.0.0.0:2379",
        "listen-client-http-urls": "https://0.0.0.0:2383",
        "advertise-client-urls": f"https://{address(n)}:2379",
        "initial-advertise-peer-urls": peer_url(n),
        "initial-cluster": members,
        "initial-cluster-state": state,
        "feature-gates": "InitialCorruptCheck=true,CompactHashCheck=true",
        "watch-progress-notify-interval": "5s",
        "tls-min-version": "TLS1.3",
    }
    for side in ("", "peer-"):
        files = {"cert-file": f"cp{n}.crt", "key-file": f"cp{n}.key", "trusted-ca-file": "ca.crt"}
        options |= {side + name: value for name, value in (files | {"client-cert-auth": "true"}).items()}
    folder = site.folder / f"cp{n}"
    folder.mkdir(exist_ok=True)
    for path in (folder, *folder.rglob("*")):
        os.chown(path, USER, USER)
    limit = ["prlimit", "--nofile=10240"]
    site.start(f"cp{n}", [*site.at(n), *limit, *as_user(USER), site.folder / "etcd", *flags(options)])


def ctl_at(site: Site, n: int) -> Etcdctl:
    return Etcdctl(site, f"https://{address(n)}:2379", *showing("admin"))


def join(site: Site, n: int, sponsor: Etcdctl) -> None:
    members = sponsor.add(f"cp{n}", peer_url(n), "--learner")
    marker = site.folder / f"cp{n}/.talos-learner"
    marker.parent.mkdir(exist_ok=True)
    marker.write_text(sponsor.id_at(peer_url(n)))
    start(site, n, members, "existing")
    sponsor.promote(f"cp{n}", marker.read_text())
    marker.unlink()
    own = ctl_at(site, n)
    own.get("health")
    own("member", "update", own.id_at(peer_url(n)), f"--peer-urls={peer_url(n)}")
    # By this, Talos knows that the member has run.
    assert (site.folder / f"cp{n}/member").exists()


def run(args: Arguments) -> None:
    with site_of(args) as site:
        shutil.copy(site.program, site.folder / "etcd")
        issue(site.folder, "ca", None, AUTHORITY)
        issue(site.folder, "admin", "ca", "extendedKeyUsage=clientAuth")
        for n in (1, 2, 3):
            issue(site.folder, f"cp{n}", "ca", BOTH_USES, f"subjectAltName=DNS:cp{n},IP:{address(n)}")
        first, second = ctl_at(site, 1), ctl_at(site, 2)

        start(site, 1, f"cp1={peer_url(1)}", "new")
        first("put", "kept", "yes")
        site.must("curl", "-sf", *showing("admin"), f"https://{address(1)}:2383/metrics")
        join(site, 2, first)
        join(site, 3, first)
        first.wait_for_voters(["cp1", "cp2", "cp3"])
        passed("one member is bootstrapped, and two join as learners")

        first("move-leader", first.id_at(peer_url(2)))
        second("member", "remove", second.id_at(peer_url(1)))
        site.stop("cp1")
        # Talos wipes only this.
        (site.folder / "cp1/member").unlink()
        join(site, 1, second)
        first.wait_for_voters(["cp1", "cp2", "cp3"])
        assert first.get("kept") == "yes"
        passed("the first one leaves, is wiped, and joins again")

        second("defrag")
        second("snapshot", "save", "snapshot.db")
        site.stop("cp1", "cp2", "cp3")
        for n in (1, 2, 3):
            shutil.rmtree(site.folder / f"cp{n}")
        options = ["--name=cp1", f"--initial-cluster=cp1={peer_url(1)}", f"--initial-advertise-peer-urls={peer_url(1)}"]
        site.must("etcdutl", "snapshot", "restore", "snapshot.db", "--data-dir=cp1", *options)
        start(site, 1, f"cp1={peer_url(1)}", "new")
        join(site, 2, first)
        join(site, 3, first)
        second.wait_for_voters(["cp1", "cp2", "cp3"])
        assert second.get("kept") == "yes"
        passed("the cluster is bootstrapped from a snapshot")
