"""Makes machines, which are network namespaces on a bridge. Refuses to work outside an isolated job."""

import os
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

TOOLS = ("ip", "nft")
IS_ISOLATED = os.environ.get("SYNOD_MACHINES") == "inside"


def isolated(words: Sequence[str]) -> list[str]:
    """Wraps a command, so that it gets a network, mounts and processes of its own, all of which end with it."""
    return ["unshare", "--net", "--mount-proc", "--pid", "--kill-child", "env", "SYNOD_MACHINES=inside", *words]


def set_up() -> None:
    """Prepares the namespaces that `isolated` has made."""
    configure("mkdir -p /run/netns && mount -t tmpfs none /run/netns && ip link set lo up")


def configure(line: str, at: str | None = None) -> None:
    """Runs a line of the shell that changes the network or the mounts. Refuses to change those of the host."""
    if not IS_ISOLATED:
        raise RuntimeError(f"only an isolated job may run: {line}")
    subprocess.run([*on(at), "sh", "-c", line], check=True)


def on(name: str | None) -> list[str]:
    """Returns the words that make a command run on this machine. `None` is the script's own."""
    return ["ip", "netns", "exec", name] if name else []


def has_link(name: str) -> bool:
    return any(link == name for _, link in socket.if_nameindex())


@contextmanager
def machine(name: str, address: str) -> Iterator[None]:
    """Makes a machine: a network namespace on a bridge, with an address in 10.9.0.0/16. The script has 10.9.0.100."""
    if not has_link("bridge"):
        # Otherwise the bridge would borrow the hardware address of a link, and lose it with that link.
        configure("ip link add bridge address 02:00:00:00:00:01 type bridge")
        configure("ip address add 10.9.0.100/16 dev bridge && ip link set bridge up")
    # An earlier machine may have had this address.
    configure(f"ip neighbour flush to {address}")
    configure(f"ip netns add {name} && ip link add {name} type veth peer name eth netns {name}")
    configure(f"ip link set {name} master bridge up && ip -n {name} link set lo up")
    configure(f"ip -n {name} address add {address}/16 dev eth && ip -n {name} link set eth up")
    # This is the default of Linux. Some hosts have another.
    configure(f"ip -n {name} route change 10.9.0.0/16 dev eth proto kernel src {address} congctl cubic")
    try:
        yield
    finally:
        if has_link(name):
            switch_off(name)
        configure(f"ip netns delete {name}")


def switch_off(name: str) -> None:
    """Takes a machine off the network, so that it does not even answer ARP. Its processes go on."""
    configure(f"ip link delete {name}")


def address_of(member: str) -> str:
    """Returns the address of a member's machine."""
    return f"10.9.0.{member.removeprefix('n')}"


@contextmanager
def machines_of(members: Sequence[str]) -> Iterator[None]:
    """Makes a machine for each member, with its name."""
    with ExitStack() as made:
        for name in members:
            made.enter_context(machine(name, address_of(name)))
        yield
