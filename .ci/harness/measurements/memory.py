"""Memory, disk and the time of a start, after a store is filled and its values are replaced twice.

Each row is one run, and its spread is that of the three members. The largest store takes 6 GB, and 12 GB in TMPDIR.
"""

import subprocess
import time

from ..cluster import PATIENTLY, Cluster, on_machines
from ..jobs import Arguments, Job, Options
from ..load import load
from ..members import MEMBERS
from ..processes import peak_memory, soon
from ..tables import heading, row, spread

# The number of keys for each size of a value.
KEYS = {100: 500_000, 4000: 30_000, 30_000: 4000, 1000: 1_000_000}


def bytes_on_disk(cluster: Cluster, name: str) -> int:
    return int(subprocess.check_output(["du", "-s", "--block-size=1", cluster.folder / "data" / name]).split()[0])


def seconds_to_start(cluster: Cluster, name: str) -> float:
    cluster.kill(name)
    began = time.monotonic()
    cluster.start(name)
    assert soon(lambda: cluster.is_healthy("--timeout=0.1"), 300), f"{name} does not come back"
    return time.monotonic() - began


def run(args: Arguments) -> None:
    heading("keys", "bytes of a value", "peak memory in MB", "disk at the end in MB", "start after a kill in s")
    for value in args.sizes:
        keys = KEYS[value]
        with on_machines(args.synod, folder=None) as cluster:
            load(cluster, 256, 3 * keys, f"--value={value}", f"--keys={keys}", PATIENTLY)
            memory = spread(peak_memory(member) / 1e6 for member in cluster.members.values())
            disk = spread(bytes_on_disk(cluster, name) / 1e6 for name in MEMBERS)
            row(f"{keys:,}", f"{value:,}", memory, disk, spread(seconds_to_start(cluster, name) for name in MEMBERS))


def add_options(options: Options) -> None:
    options.add_argument("--sizes", nargs="+", type=int, choices=KEYS, default=list(KEYS), help="the bytes of a value")


JOB = Job(run, add_options=add_options)
