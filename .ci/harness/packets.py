"""Drops, records and counts the packets of an isolated job."""

import socket
import struct
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .machines import address_of, configure, on


def add_rule(table: str, hook: str, rule: str, at: str | None) -> None:
    chain = f"add chain inet {table} {hook} {{ type filter hook {hook} priority 0; }}"
    configure(f"nft 'add table inet {table}; {chain}; add rule inet {table} {hook} {rule}'", at)


def drop(packets: str, at: str | None = None, hook: str = "input") -> None:
    """Drops the packets that match an expression of nft, at a machine's hook `input` or `output`."""
    add_rule("faults", hook, f"{packets} drop", at)


def lose(percent: int, at: str) -> None:
    """Drops a random share of the packets that reach a machine."""
    drop(f"iifname eth numgen random mod 100 < {percent}", at)


def deafen(name: str) -> None:
    drop("iifname eth", at=name)


def mute(name: str) -> None:
    drop("oifname eth", at=name, hook="output")


def heal(at: str | None = None) -> None:
    """Ends all dropping of packets at a machine."""
    configure("nft 'add table inet faults; delete table inet faults'", at)


def send_singly(device: str, at: str | None = None) -> None:
    """Ends segmentation offload. With it, a filter sees many datagrams as one, and drops them together."""
    configure(f"ip link set {device} gso_max_segs 1", at)


@contextmanager
def captured() -> Iterator[list[bytes]]:
    """Records all that passes any interface of the script's machine. The list is filled at the end of the block."""
    every_protocol, so_rcvbufforce, sol_packet, packet_statistics = socket.htons(3), 33, 263, 6
    packets: list[bytes] = []
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, every_protocol) as tap:
        tap.setsockopt(socket.SOL_SOCKET, so_rcvbufforce, 256 << 20)
        yield packets
        # The members' last packets may follow the answer.
        time.sleep(0.2)
        count, dropped = struct.unpack("II", tap.getsockopt(sol_packet, packet_statistics, 8))
        assert count > 0 and dropped == 0, f"the capture has missed {dropped} of {count} packets"
        packets += [tap.recv(70_000) for _ in range(count)]


@dataclass(frozen=True)
class Received:
    bytes: int
    packets: int


def received_by(device: str) -> Received:
    """Returns what a device of the script's machine has received so far."""
    rows = (line.replace(":", " ").split() for line in Path("/proc/net/dev").read_text().splitlines())
    fields = next(fields for fields in rows if fields[0] == device)
    return Received(bytes=int(fields[1]), packets=int(fields[2]))


def count_bytes_between(members: Sequence[str]) -> None:
    for member in members:
        peers = ", ".join(address_of(peer) for peer in members if peer != member)
        add_rule("peers", "output", f"ip daddr {{ {peers} }} counter", at=member)


def bytes_between(members: Sequence[str]) -> int:
    """Returns what the members have sent to each other since `count_bytes_between`."""
    tables = (subprocess.check_output([*on(name), "nft", "list table inet peers"], text=True) for name in members)
    return sum(int(table.split(" bytes ")[1].split()[0]) for table in tables)
