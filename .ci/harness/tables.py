"""Prints measurements as tables in Markdown, in the form that docs/figures.md has."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from statistics import median

from .load import Report

# Each figure has its name.
Figures = Iterator[tuple[str, float]]
# The figures of each round, by their names.
Rounds = Sequence[Mapping[str, float]]


def number(value: float) -> str:
    """Keeps three digits, which is more than any of these measurements can be trusted with."""
    if not math.isfinite(value) or value == 0:
        return f"{value:g}"
    decimals = 2 - math.floor(math.log10(abs(value)))
    return f"{round(value, decimals):,.{min(max(decimals, 0), 2)}f}"


def spread(rounds: Iterable[float]) -> str:
    """Returns the median, with the lowest and the highest."""
    values = sorted(rounds)
    return f"{number(median(values))} ({number(values[0])} to {number(values[-1])})"


def spread_of_ratios(rounds: Iterable[float], of_other: Iterable[float]) -> str:
    """Compares each round only with the same round of the other, because the machine's speed changes."""
    return spread(own / other for own, other in zip(rounds, of_other, strict=True))


def row(*cells: str) -> None:
    print("| " + " | ".join(cells) + " |")


def heading(label: str, *columns: str) -> None:
    """Begins a table whose first column has words, and whose others have numbers."""
    print()
    row(label, *columns)
    row("---", *["---:"] * len(columns))


def side_by_side(label: str, columns: Mapping[str, Rounds]) -> None:
    """Prints a table with a row for each figure."""
    heading(label, *columns)
    for figure in next(iter(columns.values()))[0]:
        row(figure, *(spread(of_figure(rounds, figure)) for rounds in columns.values()))


def with_ratios(name: str, own: Rounds, others: Mapping[str, Rounds]) -> None:
    """Prints a table with a row for each figure, and its ratio to that of each other program that has it."""
    heading("", name, *(column for other in others for column in (other, f"ratio to {other}")))
    for figure in own[0]:
        values = of_figure(own, figure)
        cells = [spread(values)]
        for rounds in others.values():
            theirs = of_figure(rounds, figure)
            cells += [spread(theirs), spread_of_ratios(values, theirs)] if theirs else ["", ""]
        row(figure, *cells)


def of_figure(rounds: Rounds, figure: str) -> list[float]:
    return [figures[figure] for figures in rounds if figure in figures]


def rates(label: str, rounds: Sequence[Mapping[str, Report]]) -> None:
    """Prints a table with a row for each load."""
    heading(label, "a second", "median in ms", "99th percentile in ms")
    for name in rounds[0]:
        reports = [loads[name] for loads in rounds]
        row(name, spread(report.rate for report in reports), *latencies(reports))


def latencies(reports: Sequence[Report]) -> tuple[str, str]:
    """Returns the cells for the median and the 99th percentile, in milliseconds."""
    medians = spread(report.median_us / 1000 for report in reports)
    return medians, spread(report.p99_us / 1000 for report in reports)
