"""An API server validates the manifests in packaging/kubernetes, and the StatefulSet's pods then run as it has stored them.

This script stands in for the kubelet, the name server and the network's plugin. Each pod is a process on a machine.
"""

import json
import os
import re
import shutil
import time
from itertools import count
from typing import Any

from ..jobs import Arguments
from ..machines import configure
from ..processes import ROOT
from . import api_server
from .site import Etcdctl, Site, address, as_user, passed, site_of, until

MANIFESTS = ROOT / "packaging/kubernetes"
NAMESPACE = "store"
STRICT = ("--validate=strict", "--warnings-as-errors")


class Kubelet:
    def __init__(self, site: Site, stateful_set: Any, policy: Any) -> None:
        self.site = site
        self.spec = stateful_set["spec"]
        self.container = self.spec["template"]["spec"]["containers"][0]
        self.open_ports = [port for rule in policy["spec"]["ingress"] for port in rule["ports"]]
        self.free_machines = count(1)
        self.machines: dict[int, int] = {}

    def host(self, n: int) -> str:
        return f"etcd-{n}.{self.spec['serviceName']}.{NAMESPACE}.svc"

    def peer_url(self, n: int) -> str:
        return f"http://{self.host(n)}:2380"

    def command(self, n: int) -> list[str]:
        fields = {"metadata.name": f"etcd-{n}", "metadata.namespace": NAMESPACE}
        variables: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)

        for variable in self.container["env"]:
            source = variable.get("valueFrom")
            variables[variable["name"]] = (
                fields[source["fieldRef"]["fieldPath"]] if source else expand(variable["value"])
            )
        mount = self.container["volumeMounts"][0]["mountPath"]
        return ["./etcd", *(expand(word).replace(mount, f"volume-{n}") for word in self.container["command"][1:])]

    def create_pod(self, n: int) -> None:
        """The pod gets a new address, and its name follows later."""
        self.delete_pod(n)
        machine = self.machines[n] = next(self.free_machines)
        self.site.at(machine)
        rules = "; ".join(f"{port['protocol'].lower()} dport {port['port']} accept" for port in self.open_ports)
        chain = f"type filter hook input priority 0; policy drop; iif lo accept; ct state established accept; {rules}"
        configure(f"nft 'table ip pod {{ chain input {{ {chain}; }}; }}'", f"n{machine}")
        self.start_container(n)
        time.sleep(2)
        self.site.set_host(self.host(n), address(machine))

    def start_container(self, n: int) -> None:
        user = self.spec["template"]["spec"]["securityContext"]["runAsUser"]
        volume = self.site.folder / f"volume-{n}"
        volume.mkdir(exist_ok=True)
        os.chown(volume, user, user)
        self.site.start(f"etcd-{n}", [*self.site.at(self.machines[n]), *as_user(user), *self.command(n)])

    def delete_pod(self, n: int) -> None:
        self.site.stop(f"etcd-{n}")
        self.site.set_host(self.host(n), None)
        self.machines.pop(n, None)

    def has_ended(self, n: int) -> bool:
        return self.site.processes[f"etcd-{n}"].poll() is not None

    def passes(self, n: int, probe: str) -> bool:
        request = self.container[probe]["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"])
        url = f"http://{address(self.machines[n])}:{port}{request['path']}"
        return self.site.run("curl", "-sf", "-m", str(self.container[probe]["timeoutSeconds"]), url).returncode == 0

    def wait_until_ready(self) -> None:
        def are_ready() -> bool:
            for n in filter(self.has_ended, self.machines):
                self.start_container(n)
            probes = ("startupProbe", "livenessProbe", "readinessProbe")
            return all(self.passes(n, probe) for n in self.machines for probe in probes)

        until("all pods are ready", are_ready)


def validate(site: Site) -> list[Any]:
    """Returns the StatefulSet and its policy."""
    site.at(99)
    site.start("store", [site.program, "--data-dir=store"])
    kubectl = api_server.start(site, "http://127.0.0.1:2379")
    site.must(*kubectl, "create", "namespace", NAMESPACE)
    site.must(*kubectl, "label", "namespace", NAMESPACE, "pod-security.kubernetes.io/warn=restricted")
    site.must(*kubectl, "apply", *STRICT, "--namespace", NAMESPACE, "--filename", MANIFESTS / "statefulset.yaml")

    version = re.findall(r"v\d+\.\d+\.\d+", site.must("kubeadm", "version", "-o", "short"))[0]
    machine = "localAPIEndpoint: {advertiseAddress: 10.9.0.100}, nodeRegistration: {criSocket: 'unix:///none'}"
    kinds = {
        "InitConfiguration": f"{machine}, patches: {{directory: '{MANIFESTS / 'kubeadm'}'}}",
        "ClusterConfiguration": f"kubernetesVersion: {version}",
    }
    documents = [f"{{apiVersion: kubeadm.k8s.io/v1beta4, kind: {kind}, {rest}}}" for kind, rest in kinds.items()]
    (site.folder / "kubeadm.yaml").write_text("".join(f"---\n# {at}\n{it}\n" for at, it in enumerate(documents)))
    (site.folder / "dry").mkdir()
    phase = ["init", "phase", "etcd", "local", "--dry-run", "--config=kubeadm.yaml"]
    site.must("env", f"KUBEADM_INIT_DRYRUN_DIR={site.folder / 'dry'}", "kubeadm", *phase)
    static_pod = next((site.folder / "dry").rglob("etcd.yaml"))
    pod = json.loads(
        site.insist(*kubectl, "create", *STRICT, "--dry-run=server", "--output=json", "--filename", static_pod)
    )

    kinds_stored = ("statefulset", "networkpolicy")
    stored = [
        json.loads(site.must(*kubectl, "get", kind, "etcd", "-n", NAMESPACE, "-o", "json")) for kind in kinds_stored
    ]
    own_version = site.must(site.program, "--version").splitlines()[1].split()[1].rstrip(",")
    for spec in (pod["spec"], stored[0]["spec"]["template"]["spec"]):
        assert spec["containers"][0]["image"] == f"synod-etcd:{own_version}"
    site.stop("apiserver", "store")
    return stored


def run(args: Arguments) -> None:
    with site_of(args) as site:
        shutil.copy(site.program, site.folder / "etcd")
        kubelet = Kubelet(site, *validate(site))
        passed("the API server takes the StatefulSet as restricted, and kubeadm's patched static pod")

        def check_members(count: int) -> None:
            kubelet.wait_until_ready()
            for n in range(count):
                own = Etcdctl(site, f"{kubelet.host(n)}:2379")
                own.wait_for_voters([f"etcd-{n}" for n in range(count)])
                assert own.get("kept") == "yes"

        ctl = Etcdctl(site, f"{kubelet.host(1)}:2379")
        kubelet.create_pod(0)
        kubelet.create_pod(1)
        time.sleep(10)
        assert kubelet.passes(0, "livenessProbe") and not kubelet.passes(0, "readinessProbe")
        kubelet.create_pod(2)
        kubelet.wait_until_ready()
        ctl("put", "kept", "yes")
        check_members(3)
        passed("three pods start a cluster, although one is late")

        for n in range(3):
            kubelet.delete_pod(n)
        for n in range(3):
            kubelet.create_pod(n)
        check_members(3)
        passed("all come back at new addresses")

        kubelet.delete_pod(0)
        shutil.rmtree(site.folder / "volume-0")
        kubelet.create_pod(0)
        until("the pod without its volume ends", lambda: kubelet.has_ended(0))
        ctl("member", "remove", ctl.id_at(kubelet.peer_url(0)))
        ctl.add("etcd-0", kubelet.peer_url(0))
        check_members(3)
        passed("a pod that has lost its volume is replaced")

        ctl.add("etcd-3", kubelet.peer_url(3))
        kubelet.create_pod(3)
        check_members(4)
        # This one starts before it is announced.
        kubelet.create_pod(4)
        ctl.add("etcd-4", kubelet.peer_url(4))
        check_members(5)
        for n in (0, 1):
            kubelet.delete_pod(n)
        Etcdctl(site, f"{kubelet.host(4)}:2379")("put", "kept", "by three")
        passed("it grows to five, which serve without two")
