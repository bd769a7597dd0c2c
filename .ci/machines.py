"""Machines that are network namespaces on a bridge, for scripts whose first argument is the synod program."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

SYNOD = os.path.realpath(sys.argv[1])


def shell(line: str) -> None:
    subprocess.run(line, shell=True, check=True)


def synod(*words: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run([SYNOD, *words], capture_output=True, text=True, check=False)


@contextmanager
def running(*words: str) -> Iterator["subprocess.Popen[bytes]"]:
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def soon(holds: Callable[[], bool], seconds: float) -> bool:
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    return True


def make_machines(count: int) -> None:
    """Starts the script again in a network of its own, with machines n1, n2, ... at 10.9.0.1, 10.9.0.2, ..."""
    if os.environ.get("SYNOD_MACHINES") != "inside":
        os.environ["SYNOD_MACHINES"] = "inside"
        os.execvp("unshare", ["unshare", "--net", "--mount", "--", sys.executable, *sys.argv])
    shell("mkdir -p /run/netns && mount -t tmpfs none /run/netns && ip link set lo up")
    shell("ip link add bridge type bridge && ip address add 10.9.0.100/24 dev bridge && ip link set bridge up")
    for n in range(1, count + 1):
        shell(f"ip netns add n{n} && ip link add n{n} type veth peer name eth netns n{n}")
        shell(f"ip link set n{n} master bridge up && ip -n n{n} link set lo up")
        shell(f"ip -n n{n} address add 10.9.0.{n}/24 dev eth && ip -n n{n} link set eth up")


def wait_until_healthy() -> None:
    if not soon(lambda: synod("status").returncode == 0, 30):
        sys.exit(synod("status").stdout)


@contextmanager
def cluster(folder: str, size: int, names_timing: bool = True) -> Iterator[dict[str, "subprocess.Popen[bytes]"]]:
    """Runs a cluster in this folder on the first machines, as `synod init` makes it, or without its timing."""
    members = range(1, size + 1)
    os.chdir(folder)
    os.environ["SYNOD_CONFIG"] = "cluster/cluster.toml"
    synod("init", "cluster", *(f"--host=10.9.0.{n}" for n in members)).check_returncode()
    if not names_timing:
        config = Path(os.environ["SYNOD_CONFIG"])
        config.write_text(re.sub(r"\[timing\]\n(.+\n)+", "", config.read_text()))
    with ExitStack() as processes:
        started = {
            name: processes.enter_context(running("ip", "netns", "exec", name, SYNOD, "node", name, "--new"))
            for name in (f"n{n}" for n in members)
        }
        wait_until_healthy()
        yield started
