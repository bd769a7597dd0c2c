"""Describes a job, which is a scenario or a measurement, what it needs, and the types of its options."""

import argparse
import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

# The command line. All jobs get `build`, `synod`, `earlier` and `rounds`, and the options that they have added.
Arguments = argparse.Namespace
Options = argparse._ArgumentGroup


@dataclass(frozen=True)
class Job:
    """The module of `run` gives a job its name and its description."""

    # Fails by an exception.
    run: Callable[[Arguments], None]
    # Paths below BUILD, besides `synod`.
    programs: Sequence[str] = ()
    # Programs in PATH. `processes.PACKAGES` knows where to get them.
    tools: Sequence[str] = ()
    # An option without which it cannot run.
    needs: str | None = None
    # The default of --rounds, if it has rounds.
    rounds: int | None = None
    # Whether it gets a network, mounts and processes of its own, for which it needs root.
    is_isolated: bool = True
    add_options: Callable[[Options], None] | None = None
    # Returns what is wrong with its options, before any job runs.
    check_options: Callable[[Arguments], str | None] | None = None

    @property
    def name(self) -> str:
        return self.run.__module__.rpartition(".")[2]

    @property
    def description(self) -> str:
        return (sys.modules[self.run.__module__].__doc__ or "").strip()

    @property
    def summary(self) -> str:
        return self.description.splitlines()[0]


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def absolute(text: str) -> Path:
    return Path(text).resolve()


def program(text: str) -> Path:
    if not is_program(Path(text)):
        raise argparse.ArgumentTypeError(f"{text} is no program")
    return absolute(text)


def is_program(path: Path) -> bool:
    return path.is_file() and os.access(path, os.X_OK)
