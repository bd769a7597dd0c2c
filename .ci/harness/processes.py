"""Installs, runs and observes programs. Knows nothing of clusters."""

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

Process = subprocess.Popen[bytes]
Words = Sequence[str | Path]

ROOT = Path(__file__).resolve().parents[2]
SLOW_SYNC = ROOT / "tests/fixtures/slow_sync.c"
# The packages of Debian for each tool that is not in the package of its name.
PACKAGES = {
    "cc": ("gcc", "libc6-dev"),
    "etcd": ("etcd-server", "etcd-client"),
    "ip": ("iproute2",),
    "nft": ("nftables",),
    "qemu-aarch64-static": ("qemu-user-static",),
    "promtool": ("prometheus",),
}


def provide(tool: str) -> bool:
    """Installs a tool unless PATH has it. Returns whether it is there now."""
    if not shutil.which(tool):
        script = ["bash", "-c", 'source tools && debian "$@"', "-", *PACKAGES.get(tool, (tool,))]
        subprocess.run(script, cwd=ROOT / ".ci", check=False)
    return shutil.which(tool) is not None


@contextmanager
def preloading(source: Path) -> Iterator[list[str]]:
    """Compiles a library in C. Yields the words that put it before the C library of a command. Variables may follow."""
    with tempfile.TemporaryDirectory() as folder:
        library = Path(folder, "library.so")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        yield ["env", f"LD_PRELOAD={library}"]


@contextmanager
def running(
    words: Words,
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


def soon(holds: Callable[[], bool], seconds: float, pause: float = 0.1) -> bool:
    """Asks until the condition holds, or the time is over."""
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            return False
        time.sleep(pause)
    return True


def seconds_of(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def processor_seconds(process: Process) -> float:
    """Reads the clock that Linux has for the processor time of each process."""
    return time.clock_gettime(~process.pid << 3 | 2)


def counter(process: Process, file: str, name: str) -> int:
    return int(Path(f"/proc/{process.pid}/{file}").read_text().split(f"{name}:")[1].split()[0])


def wake_ups(process: Process) -> int:
    """Returns how often the present threads of a process have waited for something."""
    threads = os.listdir(f"/proc/{process.pid}/task")
    return sum(counter(process, f"task/{thread}/status", "\nvoluntary_ctxt_switches") for thread in threads)


def peak_memory(process: Process) -> int:
    """Returns the most memory that a process has had, in bytes."""
    return 1024 * counter(process, "status", "VmHWM")


def bytes_written(process: Process) -> int:
    return counter(process, "io", "wchar")
