"""Replays what kops' etcd-manager does, as of November 2026. The manager itself is not run."""

import shutil

from ..jobs import Arguments
from .certificates import AUTHORITY, BOTH_USES, RSA, issue, showing
from .site import Etcdctl, Site, address, passed, site_of

ALL = (1, 2, 3)
# Until a cluster is whole, its clients cannot reach it.
QUARANTINE, CLIENTS = 3994, 4001


def host(n: int) -> str:
    return f"etcd-{n}.internal.example.test"


def peer_url(n: int) -> str:
    return f"https://{host(n)}:2380"


def variables(name: str, own: dict[str, str]) -> dict[str, str]:
    common = {"NAME": name, "DATA_DIR": f"data/{name}", "LOGGER": "zap", "LOG_OUTPUTS": "stdout"}
    common |= {"STRICT_RECONFIG_CHECK": "true", "EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true"}
    for side, holder, authority in (("", "server", "ca"), ("PEER_", name, "peers")):
        files = {"TRUSTED_CA_FILE": f"{authority}.crt", "CERT_FILE": f"{holder}.crt", "KEY_FILE": f"{holder}.key"}
        common |= {side + key: value for key, value in (files | {"CLIENT_CERT_AUTH": "true"}).items()}
    return {f"ETCD_{key}": value for key, value in (common | own).items()}


def start(site: Site, n: int, machine: int, port: int, state: str) -> None:
    site.set_host(host(n), address(machine))
    own = {
        "LISTEN_PEER_URLS": "https://0.0.0.0:2380",
        "LISTEN_CLIENT_URLS": f"https://0.0.0.0:{port}",
        "ADVERTISE_CLIENT_URLS": f"https://{host(n)}:{port}",
        "INITIAL_ADVERTISE_PEER_URLS": peer_url(n),
        "INITIAL_CLUSTER_STATE": state,
        "INITIAL_CLUSTER_TOKEN": "a1b2",
        "INITIAL_CLUSTER": ",".join(f"etcd-{member}={peer_url(member)}" for member in ALL),
    }
    site.start(f"etcd-{n}", [*site.at(machine), site.program], variables(f"etcd-{n}", own))


def serve_backup(site: Site) -> Etcdctl:
    """The manager copies the keys from a member of its own, which has only sockets in the file system."""
    client, peer = "unixs://127.0.0.1:8002", "unixs://127.0.0.1:8003"
    options = ["--name", "restore", "--initial-cluster", f"restore={peer}", "--initial-cluster-token", "data"]
    options += ["--initial-advertise-peer-urls", peer, "--data-dir", "data/restore"]
    site.must("etcdutl", "snapshot", "restore", "snapshot.db", *options)
    own = {
        "LISTEN_PEER_URLS": peer,
        "LISTEN_CLIENT_URLS": client,
        "ADVERTISE_CLIENT_URLS": client,
        "INITIAL_ADVERTISE_PEER_URLS": peer,
        "INITIAL_CLUSTER_STATE": "new",
        "INITIAL_CLUSTER_TOKEN": "data",
        "INITIAL_CLUSTER": f"restore={peer}",
    }
    site.start("restore", [site.program, "--force-new-cluster"], variables("restore", own))
    return Etcdctl(site, client, *showing("client"))


def run(args: Arguments) -> None:
    with site_of(args) as site:
        for authority in ("ca", "peers"):
            issue(site.folder, authority, None, AUTHORITY, key=RSA)
        hosts = ",".join(f"DNS:{host(n)}" for n in ALL)
        issue(site.folder, "server", "ca", BOTH_USES, f"subjectAltName={hosts},IP:127.0.0.1", key=RSA)
        issue(site.folder, "client", "ca", "extendedKeyUsage=clientAuth", key=RSA)
        for name, names in [*((f"etcd-{n}", f"DNS:{host(n)},") for n in ALL), ("restore", "")]:
            issue(site.folder, name, "peers", BOTH_USES, f"subjectAltName={names}IP:127.0.0.1", key=RSA)
        everybody = [f"etcd-{n}" for n in ALL]

        for n in ALL:
            start(site, n, n, QUARANTINE, "new")
        for n in ALL:
            Etcdctl(site, f"https://{host(n)}:{QUARANTINE}", *showing("client"))("put", "kept", "yes")
        for n in ALL:
            start(site, n, n, CLIENTS, "existing")
        ctl = Etcdctl(site, f"https://{host(1)}:{CLIENTS}", *showing("client"))
        assert ctl.get("kept") == "yes" and ctl.voters() == everybody
        assert "etcdserver" in site.insist("curl", "-sf", *showing("client"), f"https://{host(1)}:{CLIENTS}/version")
        passed("three members start in quarantine, and leave it")

        start(site, 2, 12, CLIENTS, "existing")
        assert Etcdctl(site, f"https://{host(2)}:{CLIENTS}", *showing("client")).get("kept") == "yes"
        passed("a volume moves to a new machine")

        site.stop("etcd-3")
        shutil.rmtree(site.folder / "data/etcd-3")
        ctl("member", "remove", ctl.id_at(peer_url(3)))
        ctl.add("etcd-3", peer_url(3))
        start(site, 3, 13, CLIENTS, "existing")
        assert Etcdctl(site, f"https://{host(3)}:{CLIENTS}", *showing("client")).get("kept") == "yes"
        ctl.wait_for_voters(everybody)
        passed("a member is replaced")

        ctl("snapshot", "save", "snapshot.db")
        ctl("del", "kept")
        ctl("put", *serve_backup(site)("get", "", "--from-key").split())
        assert ctl.get("kept") == "yes"
        passed("a backup is restored")
