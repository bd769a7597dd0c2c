"""Rates of redis-benchmark at the gateway, beside a single Redis."""

import csv
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ..cluster import on_machines
from ..jobs import Arguments, Job
from ..processes import running, soon
from ..tables import Figures, side_by_side

GATEWAY_PORT, REDIS_PORT = 6379, 6380
COLUMNS = {"the gateway and three members": GATEWAY_PORT, "a single Redis": REDIS_PORT}


def answers(port: int) -> bool:
    return subprocess.run(["redis-cli", "-p", str(port), "ping"], capture_output=True, check=False).stdout == b"PONG\n"


@contextmanager
def redis() -> Iterator[None]:
    """Runs a single Redis that syncs before it answers."""
    words = ["redis-server", "--bind", "127.0.0.1", "--port", str(REDIS_PORT), "--appendonly", "yes"]
    with tempfile.TemporaryDirectory() as folder, running([*words, "--appendfsync", "always"], folder=Path(folder)):
        yield


def rates(port: int) -> Figures:
    assert soon(lambda: answers(port), 10), f"nothing answers at port {port}"
    for pipeline, commands in ((1, 20_000), (16, 100_000)):
        words = f"redis-benchmark -p {port} -c 50 -t set,get -P {pipeline} -n {commands} --csv".split()
        table = subprocess.check_output(words, text=True, stderr=subprocess.DEVNULL)
        for line in csv.DictReader(table.splitlines()):
            yield line["test"] + (f", in pipelines of {pipeline}" if pipeline > 1 else ""), float(line["rps"])


def run(args: Arguments) -> None:
    rounds: dict[str, list[dict[str, float]]] = {column: [] for column in COLUMNS}
    with (
        on_machines(args.synod, folder=None) as cluster,
        cluster.running("gateway", f"--redis={GATEWAY_PORT}", "--no-password"),
        redis(),
    ):
        for _ in range(args.rounds):
            for column, port in COLUMNS.items():
                rounds[column].append(dict(rates(port)))
    side_by_side("commands a second", rounds)


JOB = Job(run, tools=["redis-server"], rounds=7)
