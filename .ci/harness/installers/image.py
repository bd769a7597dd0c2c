"""Runs the image of packaging/image under runc, with the settings of packaging/compose.yaml, and below an API server."""

import json
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from ..jobs import Arguments, Options, absolute
from ..processes import ROOT
from . import api_server
from .site import Etcdctl, Site, address, passed, site_of

RUNC = ("runc", "--root=containers")
BUILDAH = ("buildah", "--root=storage", "--runroot=storage-run", "--storage-driver=vfs")


def add_options(options: Options) -> None:
    options.add_argument("--image", type=absolute, metavar="FILE", help="the archive that packaging/image has made")


def unpack(site: Site, archive: Path, architecture: str) -> Path:
    """Returns a bundle for an OCI runtime."""
    image = f"images:{architecture}"
    site.must(
        "skopeo",
        "--insecure-policy",
        f"--override-arch={architecture}",
        "copy",
        f"oci-archive:{archive}",
        f"oci:{image}",
    )
    site.must("umoci", "unpack", "--image", image, architecture)
    (site.folder / architecture).chmod(0o755)
    return site.folder / architecture


def stop_container(site: Site, n: int) -> None:
    site.run(*RUNC, "delete", "--force", f"etcd-{n}")
    site.stop(f"etcd-{n}")


def start_container(site: Site, n: int, user: int, variables: Mapping[str, str], command: Sequence[str] = ()) -> None:
    """Only its volume can be written."""
    stop_container(site, n)
    site.at(n)
    bundle = site.folder / "amd64"
    volume = site.folder / f"volume-{n}"
    if not volume.exists():
        shutil.copytree(bundle / "rootfs/var/lib/etcd", volume)
    config = json.loads((bundle / "config.json").read_text())
    config["root"] = {"path": str(bundle / "rootfs"), "readonly": True}
    process = config["process"]
    process |= {"terminal": False, "user": {"uid": user, "gid": user}, "capabilities": {}}
    process["args"] = command or process["args"]
    process["env"] += [f"{name}={value}" for name, value in variables.items()]
    config["mounts"] = [mount for mount in config["mounts"] if mount["type"] != "cgroup"]
    for source, path in ((volume, "/var/lib/etcd"), (site.folder / "hosts", "/etc/hosts")):
        config["mounts"].append({"source": str(source), "destination": path, "type": "bind", "options": ["bind"]})
    config["linux"].pop("resources", None)
    others = [it for it in config["linux"]["namespaces"] if it["type"] not in ("network", "cgroup")]
    config["linux"]["namespaces"] = [*others, {"type": "network", "path": f"/run/netns/n{n}"}]
    own_bundle = site.folder / f"bundle-{n}"
    own_bundle.mkdir(exist_ok=True)
    (own_bundle / "config.json").write_text(json.dumps(config))
    site.start(f"etcd-{n}", [*RUNC, "run", f"--bundle={own_bundle}", f"etcd-{n}"])


def wipe(site: Site) -> None:
    for n in (1, 2, 3):
        stop_container(site, n)
        shutil.rmtree(site.folder / f"volume-{n}", ignore_errors=True)


def serve_kubernetes(site: Site, user: int, settings: Mapping[int, Mapping[str, str]]) -> None:
    for n, variables in settings.items():
        start_container(site, n, user, variables)
    kubectl = api_server.start(site, ",".join(f"http://etcd-{n}:2379" for n in settings))
    for n, variables in settings.items():
        stop_container(site, n)
        site.insist(*kubectl, "create", "configmap", f"without-{n}")
        start_container(site, n, user, variables)
        Etcdctl(site, f"etcd-{n}:2379")("endpoint", "health")
    assert site.insist(*kubectl, "get", "configmaps", "--output=name").count("/without-") == 3
    site.stop("apiserver")
    for n in settings:
        stop_container(site, n)
    start_container(site, 1, user, {**settings[1], "ETCD_FORCE_NEW_CLUSTER": "true"})
    assert (
        Etcdctl(site, "etcd-1:2379")("get", "--prefix", "--keys-only", "/registry/configmaps/default").count(
            "/without-"
        )
        == 3
    )
    wipe(site)


def serve_with_arm(site: Site, bundle: Path, settings: Mapping[int, Mapping[str, str]]) -> None:
    program = ["qemu-aarch64-static", str(bundle / "rootfs/usr/local/bin/etcd")]
    site.start("arm", [*site.at(3), *program], {**settings[3], "ETCD_DATA_DIR": "arm"})
    for n in (1, 2):
        start_container(site, n, 0, settings[n])
    of_amd, of_arm = Etcdctl(site, "etcd-1:2379"), Etcdctl(site, "etcd-3:2379")
    of_amd("put", "from amd64", "1")
    stop_container(site, 2)
    of_arm("put", "from arm64", of_arm.get("from amd64"))
    assert of_amd.get("from arm64") == "1"
    assert len({ctl("endpoint", "hashkv").split(",")[1] for ctl in (of_amd, of_arm)}) == 1
    site.stop("arm")
    wipe(site)


def build_over_etcd(site: Site, archive: Path) -> None:
    """An image with Debian's etcd and etcdctl stands in for etcd's own."""
    base = site.must(*BUILDAH, "from", "scratch").strip()
    for name in ("etcd", "etcdctl"):
        site.must(*BUILDAH, "copy", base, str(shutil.which(name)), f"/usr/local/bin/{name}")
    site.must(*BUILDAH, "commit", base, "localhost/etcd")
    own = site.must(*BUILDAH, "pull", f"oci-archive:{archive}").split()[-1]
    arguments = ["--build-arg=ETCD=localhost/etcd", f"--build-arg=SYNOD_ETCD={own}", "--tag=localhost/both"]
    site.must(
        *BUILDAH, "build", "--pull-never", *arguments, "--file", ROOT / "packaging/Containerfile", ROOT / "packaging"
    )
    programs = Path(
        site.must(*BUILDAH, "mount", site.must(*BUILDAH, "from", "localhost/both").strip()).strip(), "usr/local/bin"
    )
    assert "synod-etcd" in site.must(programs / "etcd", "--version")
    assert "etcdctl version" in site.must(programs / "etcdctl", "version")


def run(args: Arguments) -> None:
    with site_of(args) as site:
        root = unpack(site, args.image, "amd64") / "rootfs"
        assert "==== redb" in (root / "usr/share/doc/synod-etcd/licences.txt").read_text()
        compose = ["env", "IMAGE=image", "docker-compose", "--file", str(ROOT / "packaging/compose.yaml")]
        services = json.loads(site.must(*compose, "config", "--format=json"))["services"]
        settings = {n: services[f"etcd-{n}"]["environment"] for n in (1, 2, 3)}
        for n in settings:
            site.set_host(f"etcd-{n}", address(n))

        everywhere = [f"--{option}-urls=http://0.0.0.0:2379" for option in ("listen-client", "advertise-client")]
        everywhere += [f"--{option}-urls=http://0.0.0.0:2380" for option in ("listen-peer", "initial-advertise-peer")]
        start_container(site, 1, 0, {}, ["etcd", "--name=s1", *everywhere, "--initial-cluster=s1=http://0.0.0.0:2380"])
        Etcdctl(site, "etcd-1:2379")("put", "a", "1")
        wipe(site)
        passed("the usual command runs one member")
        for user in (0, int(services["etcd-1"]["user"].split(":")[0])):
            serve_kubernetes(site, user, settings)
            passed(f"as user {user}, three members serve an API server while each is killed, and one recovers alone")
        serve_with_arm(site, unpack(site, args.image, "arm64"), settings)
        passed("a member of arm64 forms a cluster with two of amd64")
        build_over_etcd(site, args.image)
        passed("the Containerfile replaces etcd, and keeps etcdctl")
