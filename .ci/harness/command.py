"""The command line of .ci/scenarios, .ci/measure and .ci/installers. Runs each job in a process of its own."""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import NoReturn

from . import machines
from .jobs import Arguments, Job, absolute, is_program, positive, program
from .processes import provide

# Tells the script that it was started again, to run this job.
CHOSEN = "SYNOD_JOB"
NOTES = """Most jobs need root, for namespaces of their own. They install the packages of Debian that they lack.
The exit code is 1 if any has failed."""


def describe(job: Job) -> str:
    needs = [f"BUILD/{name}" for name in job.programs]
    needs += [f"--{job.needs}"] if job.needs else []
    lines = [job.description]
    lines += [f"Needs {', '.join(needs)}."] if needs else []
    lines += [f"Rounds: {job.rounds}."] if job.rounds else []
    return "\n".join(lines)


def make_parser(about: str, jobs: Sequence[Job]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        usage="%(prog)s BUILD [NAME ...] [options]\n       %(prog)s --list",
        description=f"{about.strip()}\n\n{NOTES}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    folder = "a folder with synod, synod-etcd and examples/, such as target/release"
    parser.add_argument("build", type=absolute, nargs="?", metavar="BUILD", help=folder)
    parser.add_argument("names", nargs="*", metavar="NAME", help="run only these")
    parser.add_argument("--list", action="store_true", help="print each name with one line")
    parser.add_argument("--earlier", type=program, metavar="PROGRAM", help="the synod of 0.1.4 (commit 4a7cc00)")
    parser.add_argument("--rounds", type=positive, metavar="COUNT", help="for those that have rounds")
    for job in jobs:
        options = parser.add_argument_group(job.name, describe(job))
        if job.add_options:
            job.add_options(options)
    return parser


def lacks_option(job: Job, args: Arguments) -> bool:
    return job.needs is not None and getattr(args, job.needs) is None


def choose(parser: argparse.ArgumentParser, args: Arguments, jobs: dict[str, Job]) -> list[Job]:
    """Returns the jobs that the command line asks for. Ends the script if it is wrong."""
    if args.build is None:
        parser.error("BUILD is missing")
    if not any(is_program(args.build / name) for name in ("synod", "synod-etcd")):
        parser.error(f"{args.build} has neither synod nor synod-etcd")
    for name in args.names:
        if name not in jobs:
            parser.error(f"there is no '{name}': see --list")
        if lacks_option(jobs[name], args):
            parser.error(f"{name} needs --{jobs[name].needs}")
    chosen = [jobs[name] for name in args.names or jobs]
    for job in chosen:
        if job.check_options and (problem := job.check_options(args)):
            parser.error(problem)
    return chosen


def prepare(job: Job, args: Arguments) -> str | None:
    """Installs what the job needs. Returns why it cannot run, if so."""
    if job.is_isolated and os.geteuid() != 0:
        return "it needs root"
    for name in job.programs:
        if not is_program(args.build / name):
            return f"{args.build / name} is missing"
    for tool in (*job.tools, *(machines.TOOLS if job.is_isolated else ())):
        if not provide(tool):
            return f"{tool} cannot be installed here"
    return None


def succeeds(job: Job, args: Arguments) -> bool:
    print(f"\n== {job.name}: {job.summary}", flush=True)
    if problem := prepare(job, args):
        print(f"{job.name} cannot run: {problem}", file=sys.stderr)
        return False
    words = [sys.executable, "-u", *sys.argv]
    if job.is_isolated:
        words = machines.isolated(words)
    # The jobs check with `assert`, which PYTHONOPTIMIZE would switch off.
    environment = os.environ | {CHOSEN: job.name, "PYTHONOPTIMIZE": ""}
    with subprocess.Popen(words, env=environment) as process:
        try:
            return process.wait() == 0
        except KeyboardInterrupt:
            # The job has got the signal too, and removes its files.
            process.wait()
            sys.exit(130)


def minutes_since(began: float) -> str:
    minutes, seconds = divmod(round(time.monotonic() - began), 60)
    return f"{minutes}:{seconds:02}"


def run_all(jobs: Sequence[Job], args: Arguments) -> bool:
    """Runs one job after the other, and prints their table. Returns whether none has failed."""
    began = time.monotonic()
    rows = []
    for job in jobs:
        if lacks_option(job, args):
            print(f"\n== {job.name} is left out: it needs --{job.needs}", flush=True)
            rows.append(("", "left out", job.name))
        else:
            job_began = time.monotonic()
            result = "ok" if succeeds(job, args) else "FAILED"
            rows.append((minutes_since(job_began), result, job.name))
    is_ok = all(result != "FAILED" for _, result, _ in rows)
    rows.append((minutes_since(began), "ok" if is_ok else "FAILED", "all"))
    print()
    for minutes, result, name in (("minutes", "result", "name"), *rows):
        print(f"{minutes:>8}  {result:8}  {name}")
    return is_ok


def run_here(job: Job, args: Arguments) -> None:
    if job.is_isolated:
        machines.set_up()
    args.synod = args.build / "synod"
    args.rounds = args.rounds or job.rounds
    job.run(args)


def main(about: str, jobs: Sequence[Job]) -> NoReturn:
    parser = make_parser(about, jobs)
    args = parser.parse_intermixed_args()
    by_name = {job.name: job for job in jobs}
    if args.list:
        for job in jobs:
            print(f"{job.name:14}{job.summary}")
    elif CHOSEN in os.environ:
        run_here(by_name[os.environ[CHOSEN]], args)
    elif not run_all(choose(parser, args, by_name), args):
        sys.exit(1)
    sys.exit(0)
