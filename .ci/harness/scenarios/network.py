"""A network with an MTU of 1,500 that loses all IP fragments and 5 % of the packets, and names without addresses.

All puts are done, and are there after a restart. Then a member is down whose name has no address, and no client
notices. Last, `synod chaos` loses nothing without fragments.
"""

import socket
import subprocess
import time

from ..cluster import PATIENTLY, Cluster, new_cluster
from ..jobs import Arguments, Job
from ..machines import configure
from ..members import MEMBERS
from ..packets import drop, heal, send_singly

FIRST_PORT = 24100
# Both are addresses of the job's own namespace, but none of the loopback: datagrams are as short as between machines.
OWN = "192.0.2.7"
NOWHERE = "192.0.2.66"


def check_that_fragments_are_lost() -> None:
    """Shows that the network is as bad as the other checks assume."""
    with socket.socket(type=socket.SOCK_DGRAM) as own:
        own.bind(("127.0.0.1", 0))
        own.settimeout(60)
        for size in (2000, 1000):
            own.sendto(bytes(size), own.getsockname())
        assert len(own.recv(2000)) == 1000, "a datagram in fragments arrives"


def check_losses(cluster: Cluster, percent: int) -> None:
    drop(f"meta l4proto udp numgen random mod 100 < {percent}")
    cluster.start(*MEMBERS)
    for size in (1, 1000, 1450, 2000, 30_000):
        cluster.must("put", f"k{size}", size * "v", PATIENTLY)
    for number in range(1, 61):
        cluster.must("put", f"s{number}", f"v{number}", PATIENTLY)
    cluster.stop()
    cluster.start(*MEMBERS)
    cluster.must("put", "after", "restart", PATIENTLY)
    assert cluster.must("get", "k30000", PATIENTLY) == 30_000 * "v", "the long value has changed"
    cluster.wait_until_healthy()
    cluster.stop()
    print(f"of 100 packets, {percent} are lost: all puts are done, and are there after a restart")
    print(cluster.must("bench", "cluster", "--clients=64", "--commands=5000", f"--data={cluster.folder}"), end="")
    heal()


def check_without_n3(cluster: Cluster, config: str, host: str, why: str) -> None:
    """Moves n3 to this host in the configuration, and runs the two others."""
    for port in (FIRST_PORT + 4, FIRST_PORT + 5):
        assert f"{OWN}:{port}" in config, "n3 has the last two ports"
        config = config.replace(f"{OWN}:{port}", f"{host}:{port}")
    cluster.config.write_text(config)
    began = time.monotonic()
    cluster.start("n1", "n2")
    cluster.must("put", why, host, PATIENTLY)
    for number in range(1, 21):
        cluster.must("put", f"w{number}", f"v{number}", PATIENTLY)
    assert cluster.must("get", why, PATIENTLY) == host, "the value has changed"
    cluster.must("log", PATIENTLY)
    code = cluster.run("status").returncode
    assert code == 1, f"the status of a cluster that lacks a member ends with {code}"
    print(f"{why}: 22 puts and gets, a log and a status in {1000 * (time.monotonic() - began):.0f} ms")
    cluster.stop()


def check_names(cluster: Cluster) -> None:
    configure(f"ip address add {OWN}/32 dev lo && ip address add {NOWHERE}/32 dev lo")
    resolver = cluster.folder / "resolv.conf"
    resolver.write_text("nameserver 127.0.0.53\n")
    configure(f"mount --bind '{resolver}' /etc/resolv.conf")
    config = cluster.config.read_text().replace("127.0.0.1", OWN)
    check_without_n3(cluster, config, "node3.example.org", "no server of names")
    drop("udp dport 53")
    check_without_n3(cluster, config, "node3.example.org", "a server that does not answer")
    drop(f"ip daddr {NOWHERE}")
    check_without_n3(cluster, config, NOWHERE, "an address that leads nowhere")


def run(args: Arguments) -> None:
    configure("ip link set lo mtu 1500")
    send_singly("lo")
    # Without memory for fragments, the kernel drops them all.
    for limit in ("low", "high"):
        configure(f"echo 0 >/proc/sys/net/ipv4/ipfrag_{limit}_thresh")
    check_that_fragments_are_lost()
    with new_cluster(args.synod, f"--port={FIRST_PORT}", folder=None) as cluster:
        for percent in (0, 5):
            check_losses(cluster, percent)
        check_names(cluster)
        subprocess.run([args.synod, "chaos", f"--rounds={args.rounds}", "--seed=11", "--clients=8"], check=True)


JOB = Job(run, rounds=10)
