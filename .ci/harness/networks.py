"""Connects three machines by networks with delay, loss, reordering, bottlenecks and small MTUs.

Each member sends to the others through an uplink of its own (etcd/examples/uplink.rs), which handles single packets of
TCP and of UDP alike. Clients reach the members directly. TCP uses CUBIC.
"""

import fcntl
import math
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from .machines import address_of, configure
from .members import MEMBERS
from .packets import count_bytes_between


@dataclass(frozen=True)
class Network:
    """Times are in milliseconds, the loss is in percent, the rate in Mbit/s, and the queue in bytes."""

    # The names in `network_loads.LOADS` that are tried on it.
    loads: str
    # Without a round trip, there is no uplink.
    round_trip: float = 0
    jitter: float = 0
    loss: float = 0
    rate: float = math.inf
    queue: float = 1
    mtu: int = 1500
    reports_mtu: bool = False
    has_offload: bool = True


PUTS = "one many 100k 1.5m"
NETWORKS = {
    "switch": Network(PUTS),
    "switch, no offload": Network(PUTS, has_offload=False),
    "2 ms": Network(f"{PUTS} far catchup snapshot", 2),
    "2 ms, 0.1 % loss": Network(f"{PUTS} catchup snapshot", 2, loss=0.1),
    "2 ms, 1 % loss": Network(f"{PUTS} far catchup snapshot", 2, loss=1),
    "2 ms, 5 % loss": Network(PUTS, 2, loss=5),
    "2 ms, jitter": Network(PUTS, 2, jitter=0.3),
    "20 ms": Network(f"{PUTS} far catchup snapshot", 20),
    "20 ms, jitter": Network(f"{PUTS} catchup snapshot replace", 20, jitter=2),
    "20 ms, 0.1 % loss": Network(PUTS, 20, loss=0.1),
    "20 ms, 1 % loss": Network(PUTS, 20, loss=1),
    "80 ms": Network(f"{PUTS} catchup snapshot replace", 80),
    "80 ms, jitter": Network(PUTS, 80, jitter=5),
    "100 Mbit/s, 2 ms": Network(f"{PUTS} shared catchup snapshot", 2, rate=100, queue=64_000),
    "10 Mbit/s, 20 ms": Network(f"{PUTS} shared", 20, rate=10, queue=32_000),
    "10 Mbit/s, deep queue": Network(f"{PUTS} shared", 2, rate=10, queue=256_000),
    "MTU 1280, reported": Network("one 100k", 2, mtu=1280, reports_mtu=True),
    "MTU 1280, silent": Network("one 100k", 2, mtu=1280),
    "MTU 1200, reported": Network("one 100k", 2, mtu=1200, reports_mtu=True),
}


@contextmanager
def open_tun(name: str) -> Iterator[IO[bytes]]:
    """Makes a device whose IP packets are read from this file, and written to it. It ends with the file."""
    tunsetiff, iff_tun, iff_no_pi = 0x400454CA, 0x0001, 0x1000
    with Path("/dev/net/tun").open("r+b", buffering=0) as file:
        fcntl.ioctl(file, tunsetiff, struct.pack("16sH22x", name.encode(), iff_tun | iff_no_pi))
        yield file


def set_ipv4(setting: str, value: int, at: str | None = None) -> None:
    """Sets the files below /proc/sys/net/ipv4 that match this pattern."""
    configure(f"for file in /proc/sys/net/ipv4/{setting}; do echo {value} >$file; done", at)


@contextmanager
def uplinks(build: Path, network: Network) -> Iterator[None]:
    """Lets members send to each other through their uplinks. The script's machine passes on what arrives."""
    words = [str(build / "examples/uplink"), f"--delay={network.round_trip / 2}", f"--jitter={network.jitter}"]
    words += [f"--loss={network.loss}", f"--rate={network.rate}", f"--queue={network.queue}"]
    words += [f"--mtu={1500 if network.reports_mtu else network.mtu}"]
    with open_tun("arrivals") as arrivals, ExitStack() as made:
        configure("ip link set arrivals up")
        set_ipv4("ip_forward", 1)
        set_ipv4("conf/*/rp_filter", 0)
        for member in MEMBERS:
            uplink = made.enter_context(open_tun("uplink"))
            configure(f"ip link set uplink netns {member} && ip -n {member} link set uplink txqueuelen 20000 up")
            set_ipv4("conf/*/rp_filter", 0, at=member)
            made.callback(made.enter_context(subprocess.Popen(words, stdin=uplink, stdout=arrivals)).kill)
            for peer in (peer for peer in MEMBERS if peer != member):
                configure(f"ip route add {address_of(peer)} dev uplink src {address_of(member)} congctl cubic", member)
            if network.reports_mtu:
                configure(f"ip route add {address_of(member)} dev bridge mtu lock {network.mtu}")
                made.callback(configure, f"ip route delete {address_of(member)}")
        yield


@contextmanager
def connected_by(build: Path, network: Network) -> Iterator[None]:
    """Counts the bytes between members, and lets them travel over this network."""
    with ExitStack() as made:
        count_bytes_between(MEMBERS)
        if not network.has_offload:
            for member in MEMBERS:
                configure("ethtool -K eth tx off tso off gso off >/dev/null", at=member)
        if network.round_trip:
            made.enter_context(uplinks(build, network))
        yield
