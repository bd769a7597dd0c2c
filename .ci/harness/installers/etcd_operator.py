"""Replays what etcd-operator does with its pods, as of December 2026. The operator itself is not run.

It restores no snapshots. It recovers from a lost quorum with --force-new-cluster.
"""

import shutil
from itertools import count

from ..jobs import Arguments
from .certificates import BOTH_USES, P521, issue, showing
from .site import Etcdctl, Site, address, flags, passed, site_of

DOMAIN = "example.default.svc.cluster.local"
MACHINES = count(1)


def url(n: int, port: int) -> str:
    return f"https://example-{n}.{DOMAIN}:{port}"


def start(site: Site, n: int, members: str, state: str, *more: str) -> None:
    """Each new pod has a new address."""
    options = {
        "name": f"example-{n}",
        "listen-peer-urls": "https://0.0.0.0:2380",
        "listen-client-urls": "https://0.0.0.0:2379",
        "initial-advertise-peer-urls": url(n, 2380),
        "advertise-client-urls": url(n, 2379),
    }
    for side, holder in (("", "server"), ("peer-", "peer")):
        files = {"cert-file": f"{holder}.crt", "key-file": f"{holder}.key", "trusted-ca-file": f"{holder}.crt"}
        options |= {side + name: value for name, value in (files | {"client-cert-auth": "true"}).items()}
    variables = {"ETCD_INITIAL_CLUSTER_STATE": state, "ETCD_INITIAL_CLUSTER": members, "ETCD_DATA_DIR": f"data-{n}"}
    machine = next(MACHINES)
    site.start(f"example-{n}", [*site.at(machine), site.program, *flags(options), *more], variables)
    site.set_host(f"example-{n}.{DOMAIN}", address(machine))


def ctl_at(site: Site, n: int) -> Etcdctl:
    return Etcdctl(site, url(n, 2379), *showing("server", "server"))


def join(site: Site, n: int, sponsor: Etcdctl) -> None:
    shutil.rmtree(site.folder / f"data-{n}", ignore_errors=True)
    start(site, n, sponsor.add(f"example-{n}", url(n, 2380), "--learner"), "existing")
    sponsor.promote(f"example-{n}", sponsor.id_at(url(n, 2380)))
    assert ctl_at(site, n).get("kept") == "yes"


def run(args: Arguments) -> None:
    with site_of(args) as site:
        # All members share the certificates that etcd's own library signs, each of which is its own authority.
        uses = ["basicConstraints=critical,CA:FALSE", "keyUsage=critical,digitalSignature,keyEncipherment", BOTH_USES]
        for name in ("server", "peer"):
            issue(
                site.folder, name, None, *uses, f"subjectAltName=DNS:{DOMAIN},DNS:*.{DOMAIN}", key=P521, digest="sha512"
            )
        everybody = [f"example-{n}" for n in range(3)]
        first, second = ctl_at(site, 0), ctl_at(site, 1)

        start(site, 0, f"example-0={url(0, 2380)}", "new")
        first("put", "kept", "yes")
        join(site, 1, first)
        join(site, 2, first)
        for call in (("endpoint", "status", "--cluster"), ("alarm", "list"), ("compact", "2"), ("defrag",)):
            first(*call)
        first.wait_for_voters(everybody)
        passed("one member starts, and two join as learners")

        first("move-leader", first.id_at(url(1, 2380)))
        second("member", "remove", second.id_at(url(0, 2380)))
        site.stop("example-0")
        join(site, 0, second)
        first.wait_for_voters(everybody)
        passed("the leader is replaced")

        site.stop("example-0", "example-2")
        alone = f"example-1={url(1, 2380)}"
        start(site, 1, alone, "existing", "--force-new-cluster")
        second.wait_for_voters(["example-1"])
        start(site, 1, alone, "existing")
        join(site, 0, second)
        join(site, 2, second)
        second.wait_for_voters(everybody)
        passed("a lost quorum is recovered")
