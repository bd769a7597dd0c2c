"""Makes network namespaces and starts clusters, for the scripts that check and measure the synod program.

A cluster on loopback needs no privileges. Machines and packet filters need root, and a call of `isolate` first.
"""

import json
import os
import re
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any

Process = subprocess.Popen[bytes]

MEMBERS = ("n1", "n2", "n3")
# The size of a datagram between machines.
REAL_DATAGRAM = 1232
# Where journals are by default. On a disk, a sync that stalls would look like a delay by the network.
IN_MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
IS_ISOLATED = os.environ.get("SYNOD_MACHINES") == "inside"


def install(*packages: str) -> bool:
    """Installs packages of Debian. Returns whether that has worked."""
    script = ["bash", "-c", 'source tools && debian "$@"', "-", *packages]
    return subprocess.run(script, cwd=Path(__file__).parent, check=False).returncode == 0


@contextmanager
def running(
    words: Sequence[str],
    log: Path = Path(os.devnull),
    folder: Path | None = None,
    environment: Mapping[str, str] | None = None,
) -> Iterator[Process]:
    """Runs a command in the background, and kills it at the end."""
    with log.open("a") as out, subprocess.Popen(words, cwd=folder, env=environment, stdout=out, stderr=out) as process:
        try:
            yield process
        finally:
            process.kill()


def soon(holds: Callable[[], bool], seconds: float) -> bool:
    """Asks until the condition holds, or the time is over."""
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    return True


def free_ports(count: int) -> int:
    """Returns the first of so many consecutive ports that are free for UDP and TCP."""
    for first in range(30000 + os.getpid() % 100 * 20, 32700, 20):
        try:
            for port in range(first, first + count):
                for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                    with socket.socket(type=kind) as probe:
                        probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first
    raise OSError("no ports are free")


def isolate() -> None:
    """Starts the script again with a network, mounts and processes of its own, all of which end with it."""
    if not IS_ISOLATED:
        if not (shutil.which("ip") and shutil.which("nft")) and not install("iproute2", "nftables"):
            sys.exit("ip and nft are needed, and cannot be installed here")
        os.environ["SYNOD_MACHINES"] = "inside"
        os.execvp("unshare", ["unshare", "--net", "--mount-proc", "--pid", "--kill-child", sys.executable, *sys.argv])
    configure("mkdir -p /run/netns && mount -t tmpfs none /run/netns && ip link set lo up")


def configure(line: str) -> None:
    """Runs a line of the shell that changes the network or the mounts. Refuses to change those of the host."""
    if not IS_ISOLATED:
        raise RuntimeError(f"call isolate() before: {line}")
    subprocess.run(line, shell=True, check=True)


def on(name: str | None) -> list[str]:
    """Returns the words that make a command run on this machine. `None` is the script's own."""
    return ["ip", "netns", "exec", name] if name else []


def drop(packets: str, at: str | None = None, hook: str = "input") -> None:
    """Drops the packets that match an expression of nft, at a machine's hook `input` or `output`."""
    chain = f"add chain inet faults {hook} {{ type filter hook {hook} priority 0; }}"
    rules = f"add table inet faults; {chain}; add rule inet faults {hook} {packets} drop"
    configure(f"{' '.join(on(at))} nft '{rules}'")


def heal(at: str | None = None) -> None:
    """Ends all dropping of packets at a machine."""
    configure(f"{' '.join(on(at))} nft flush ruleset")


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
    """Returns the address of a member in a cluster `on_machines`."""
    return f"10.9.0.{member.removeprefix('n')}"


class Cluster:
    """The folder that `synod init` has made, and the processes that run in it. Each member logs to NAME.log."""

    def __init__(self, program: str, folder: Path, *options: str) -> None:
        """Runs `synod init` with these options, and starts no member."""
        self.program = os.path.realpath(program)
        self.member_program = self.program
        self.folder = folder.resolve()
        self.config = self.folder / "cluster.toml"
        # The words that precede the command of a member.
        self.before: dict[str, Sequence[str]] = {}
        self.members: dict[str, Process] = {}
        self.processes = ExitStack()
        init = [self.program, "init", folder.name, *options]
        subprocess.run(init, cwd=self.folder.parent, check=True, stdout=subprocess.DEVNULL)

    def environment(self) -> dict[str, str]:
        """Leaves out the variables with which the user points synod to a cluster of their own."""
        return {name: value for name, value in os.environ.items() if not name.startswith("SYNOD_")}

    def run(self, *words: str, at: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command of synod, which may fail."""
        command = [*on(at), self.program, *words]
        return subprocess.run(
            command, cwd=self.folder, env=self.environment(), capture_output=True, text=True, check=False
        )

    def must(self, *words: str) -> str:
        """Runs a command of synod, which must succeed. Returns its output."""
        done = self.run(*words)
        if done.returncode != 0:
            raise RuntimeError(f"synod {' '.join(words):.100} ends with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def running(self, *words: str, at: str | None = None) -> AbstractContextManager[Process]:
        """Runs a command of synod in the background, until the end of the `with` block."""
        return running([*on(at), self.program, *words], self.folder / "clients.log", self.folder, self.environment())

    def start(self, *names: str, options: Sequence[str] = ()) -> None:
        for name in names:
            command = [*self.before.get(name, ()), self.member_program, "node", name, *options]
            member = running(command, self.folder / f"{name}.log", self.folder, self.environment())
            self.members[name] = self.processes.enter_context(member)

    def kill(self, *names: str) -> None:
        for name in names:
            self.members[name].kill()
            self.members[name].wait()

    def stop(self, *names: str) -> None:
        """Tells one member after the other to stop, and waits for it. Without names, all stop."""
        for name in names or self.members:
            self.members[name].terminate()
            self.members[name].wait()

    def restart(self) -> None:
        """Kills all members, and starts them again."""
        self.kill(*self.members)
        self.start(*self.members)

    def wait_until_healthy(self) -> None:
        if not soon(lambda: self.run("status").returncode == 0, 30):
            raise RuntimeError(f"the cluster does not become healthy:\n{self.run('status').stdout}")

    def findings(self, *options: str) -> list[Any]:
        return list(json.loads(self.run("status", "--json", *options).stdout)["findings"])

    def primary(self, *options: str) -> str:
        words = " ".join(finding["words"] for finding in self.findings(*options) if finding["about"] == "primary")
        for name in self.members:
            if f" {name} " in words:
                return name
        raise RuntimeError(f"the status names no primary: {words}")

    def position(self, key: str) -> int:
        """Returns the number of applied commands, by a read of a key that exists."""
        return int(json.loads(self.must("get", key, "--json"))["position"])

    def load(self, clients: int, commands: int, *options: str) -> Any:
        """Returns the report of `synod load`."""
        return json.loads(self.must("load", f"--clients={clients}", f"--commands={commands}", "--json", *options))

    def processor_seconds(self) -> dict[str, float]:
        """Returns the processor time of each member, from the clock that Linux has for each process."""
        return {name: time.clock_gettime(~member.pid << 3 | 2) for name, member in self.members.items()}

    def longest_put(self, fault: Callable[[], object], clients: int = 1) -> float:
        """Returns the longest put while the fault happens, in milliseconds. A put is due in each millisecond."""
        with ThreadPoolExecutor() as pool:
            load = pool.submit(self.load, clients, 1000, "--rate=1000", "--timeout=15")
            time.sleep(0.3)
            fault()
            return float(load.result()["latency_us"]["max"] / 1000)


@contextmanager
def new_cluster(program: str, *options: str, folder: str | None = IN_MEMORY) -> Iterator[Cluster]:
    """Makes a cluster below this folder, or below TMPDIR, and starts no member. Leaves no process and no file."""
    with tempfile.TemporaryDirectory(dir=folder) as top:
        cluster = Cluster(program, Path(top, "cluster"), *options)
        with cluster.processes:
            yield cluster


@contextmanager
def on_loopback(
    program: str, *, is_real: bool, folder: str | None = IN_MEMORY, before: Mapping[str, Sequence[str]] | None = None
) -> Iterator[Cluster]:
    """Runs three members. A real cluster has keys, and datagrams as between machines."""
    keys = [] if is_real else ["--no-keys"]
    with new_cluster(program, f"--port={free_ports(6)}", *keys, folder=folder) as cluster:
        if is_real:
            cluster.config.write_text(cluster.config.read_text() + f"\n[network]\ndatagram = {REAL_DATAGRAM}\n")
        cluster.before.update(before or {})
        cluster.start(*MEMBERS)
        cluster.load(1, 100, "--timeout=30")
        yield cluster


@contextmanager
def on_machines(
    program: str,
    size: int,
    *,
    names_timing: bool = True,
    settings: Mapping[str, int] | None = None,
    folder: str | None = IN_MEMORY,
) -> Iterator[Cluster]:
    """Runs each member on a machine of its name, with the file from `synod init --host`, or that without its timing.

    `settings` has other values for keys of that file.
    """
    names = [f"n{number}" for number in range(1, size + 1)]
    with ExitStack() as made:
        for name in names:
            made.enter_context(machine(name, address_of(name)))
        hosts = [f"--host={address_of(name)}" for name in names]
        cluster = made.enter_context(new_cluster(program, *hosts, folder=folder))
        if not names_timing:
            text, found = re.subn(r"\[timing\]\n(.+\n)+", "", cluster.config.read_text())
            assert found == 1, "a new file names its timing"
            cluster.config.write_text(text)
        for key, value in (settings or {}).items():
            text, found = re.subn(rf"(?m)^{key} = \d+", f"{key} = {value}", cluster.config.read_text())
            assert found == 1, f"a new file names {key}"
            cluster.config.write_text(text)
        cluster.before.update({name: on(name) for name in names})
        cluster.start(*names, options=["--new"])
        cluster.wait_until_healthy()
        yield cluster
