"""Floods a cluster on the loopback of an isolated job, without a key or as a client."""

import ctypes
import itertools
import multiprocessing
import re
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from .cluster import PATIENTLY, REAL_DATAGRAM, Cluster, new_cluster
from .load import Report, load
from .members import MEMBERS
from .packets import captured

PORTS = range(7101, 7107)
MIN_PACKET = 1200
MAX_MEMORY = 512 << 20
# The first packets of handshakes come from so many addresses.
SENDERS = 200
# The parts of a captured packet, which has the headers of Ethernet, IPv4 and UDP.
RECEIVER_PORT = slice(36, 38)
PAYLOAD = slice(42, None)

# Each has the port of its receiver, and its bytes.
Datagrams = list[tuple[int, bytes]]
# Runs for ever, and counts what it has sent.
Flood = Callable[[ctypes.c_uint64], None]

# The options of `synod load` for each flood of a client that has a key.
CLIENT_FLOODS = {
    "reads of 32,000 bytes": "--clients 1024 --reads --value 32000 --keys 100",
    "puts of 32,000 bytes": "--clients 1024 --value 32000 --keys 100",
    "puts of 64 bytes": "--clients 1024",
}
# The key "k" has had another value, which a replay with an effect would bring back.
KEY, VALUE = "k", "new"


def is_initial(packet: bytes) -> bool:
    """Returns whether a packet of QUIC may begin a handshake (RFC 9000, section 17.2.2)."""
    return packet[0] & 0xB0 == 0x80 and len(packet) >= MIN_PACKET


def start_and_record(cluster: Cluster) -> Datagrams:
    """Starts the members, each with a cap on its memory. Returns some datagrams of each kind."""
    other = re.sub(r'(?m)^id = ".*"', f'id = "{"1" * 32}"', cluster.config.read_text())
    (cluster.folder / "other.toml").write_text(other)
    cluster.before = {name: ["prlimit", f"--data={MAX_MEMORY}"] for name in MEMBERS}
    with captured() as packets:
        cluster.start(*MEMBERS)
        cluster.must("put", KEY, "old", PATIENTLY)
        cluster.must("put", "long", 3000 * "x")
        cluster.must("delete", "long")
        cluster.wait_until_healthy()
        cluster.must("snapshot", "save", "saved")
        cluster.run("status", "--config=other.toml")
        load(cluster, 50, 50, "--independent")
    cluster.must("put", KEY, VALUE)
    return list(dict.fromkeys((int.from_bytes(packet[RECEIVER_PORT], "big"), packet[PAYLOAD]) for packet in packets))


def send(datagrams: Datagrams, senders: int, count: ctypes.c_uint64) -> None:
    sockets = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(senders)]
    for index, out in enumerate(sockets):
        out.bind((f"127.0.0.{1 + index}", 0))
    addressed = [(datagram, ("127.0.0.1", port)) for port, datagram in datagrams]
    for out in itertools.cycle(sockets if addressed else ()):
        for datagram, address in addressed:
            out.sendto(datagram, address)
        count.value += len(addressed)


def connect(cluster: Cluster, keys: Path, count: ctypes.c_uint64) -> None:
    """Counts only the handshakes that a member has refused."""
    clients = 32
    words = ["load", f"--clients={clients}", f"--commands={clients}", "--independent", "--timeout=0.1"]
    while True:
        log = cluster.run(*words, f"--key-file={keys}").stderr
        count.value += len(re.findall(r"WARN .* does not accept the key", log))


def wrong_keys(cluster: Cluster) -> Path:
    """Writes a file whose keys have other secrets."""
    keys = cluster.folder / "wrong.keys"
    secrets = (f'secret = "{secret:064x}"' for secret in itertools.count(1 << 255))
    keys.touch(0o600)
    keys.write_text(re.sub(r'secret = ".*"', lambda _: next(secrets), (cluster.folder / "cluster.keys").read_text()))
    assert cluster.run("get", "k", f"--key-file={keys}", "--timeout=1").returncode != 0, "a wrong key is accepted"
    return keys


def floods_without_key(cluster: Cluster, recorded: Datagrams) -> dict[str, Flood]:
    real = [(port, packet) for port, packet in recorded if port in PORTS]
    initials = [(port, packet) for port, packet in real if is_initial(packet)]
    assert len(initials) >= 50 and len(real) >= 2 * len(initials), f"{len(initials)} of {len(real)} begin a handshake"
    # Each has a wrong tag, or names a connection that does not exist.
    forged = [(port, packet[:-1] + bytes([packet[-1] ^ 1])) for port, packet in real]
    forged += [(port, packet[:7] + bytes([packet[7] ^ 1]) + packet[8:]) for port, packet in real]
    return {
        "forged and replayed, at all members": partial(send, real + forged, 1),
        "first packets of handshakes": partial(send, initials, SENDERS),
        "handshakes with a wrong key": partial(connect, cluster, wrong_keys(cluster)),
    }


@contextmanager
def cluster_and_floods(program: Path) -> Iterator[tuple[Cluster, dict[str, Flood]]]:
    """Runs a cluster, and makes the floods that need no key."""
    with new_cluster(program, f"--port={PORTS[0]}", folder=None) as cluster:
        cluster.limit_datagrams(REAL_DATAGRAM)
        yield cluster, floods_without_key(cluster, start_and_record(cluster))


@dataclass(frozen=True)
class Flooded:
    loads: list[Report]
    # Datagrams or attempts a second.
    rate_of_flood: float


def load_under(cluster: Cluster, flood: Flood, seconds: float, puts: int) -> Flooded:
    """Runs one load of so many puts after the other, with 64 clients, beside a flood."""
    count = multiprocessing.RawValue(ctypes.c_uint64)
    began = time.monotonic()
    loads: list[Report] = []
    process = multiprocessing.get_context("fork").Process(target=flood, args=(count,), daemon=True)
    process.start()
    try:
        while not loads or time.monotonic() < began + seconds:
            loads.append(load(cluster, 64, puts))
    finally:
        process.kill()
        process.join()
    return Flooded(loads, count.value / (time.monotonic() - began))


def load_beside_client(cluster: Cluster, options: str, rounds: int) -> list[Report]:
    """Runs light loads of four seconds, while another client floods with these options."""
    # The flood may read these keys.
    load(cluster, 64, 100, "--value=32000", "--keys=100")
    with cluster.running("load", "--commands=1000000000", *options.split()) as flood:
        loads = [load(cluster, 16, 200, "--keys=1", "--rate=50") for _ in range(rounds)]
        assert flood.poll() is None, f"the flood has ended:\n{cluster.log_of('clients').read_text()}"
    return loads
