"""Rates and latencies of 64 clients with more members, with larger values, and with journals in memory."""

from dataclasses import dataclass
from pathlib import Path

from .. import tables
from ..cluster import on_machines
from ..jobs import Arguments, Job
from ..load import Report, load
from ..members import IN_MEMORY


@dataclass(frozen=True)
class Case:
    puts: int
    members: int = 3
    value: int = 64
    folder: str | None = None

    def measure(self, program: Path) -> Report:
        with on_machines(program, self.members, folder=self.folder) as cluster:
            return load(cluster, 64, self.puts, f"--value={self.value}")


CASES = {
    "3 members, values of 64 bytes": Case(50_000),
    "5 members": Case(30_000, members=5),
    "7 members": Case(20_000, members=7),
    "values of 1,000 bytes": Case(15_000, value=1000),
    "values of 32,000 bytes": Case(1000, value=32_000),
    "journals in memory": Case(50_000, folder=IN_MEMORY),
}


def run(args: Arguments) -> None:
    rounds = [{name: case.measure(args.synod) for name, case in CASES.items()} for _ in range(args.rounds)]
    tables.rates("cluster", rounds)


JOB = Job(run, rounds=7)
