"""Prints measurements as tables in Markdown, in the form that docs/figures.md has."""

import math
from collections.abc import Iterable
from statistics import median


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
    print("| " + " | ".join(cells) + " |", flush=True)


def heading(label: str, *columns: str) -> None:
    """Begins a table whose first column has words, and whose others have numbers."""
    print()
    row(label, *columns)
    row("---", *["---:"] * len(columns))
