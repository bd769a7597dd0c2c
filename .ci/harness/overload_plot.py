"""Draws docs/overload.svg."""

from collections.abc import Iterator, Sequence

from .overload import STORES, Outcome

COLOURS = {"synod": "#0072b2", "synod-etcd": "#009e73", "etcd": "#d55e00"}

# For each store and size of value, the outcome at each multiple of the rate that it can carry.
Results = dict[tuple[str, int], dict[float, Outcome]]


def panel(left: int, value: int, results: Results, factors: Sequence[float]) -> Iterator[str]:
    """Draws what is done at each load, as a share of the store's best rate."""
    x_of = {factor: left + 50 + 200 * index / (len(factors) - 1) for index, factor in enumerate(factors)}

    def y_of(share: float) -> float:
        return 200 - 160 * share

    yield f'<text x="{left + 150}" y="20" text-anchor="middle" font-weight="bold">values of {value:,} bytes</text>'
    for percent in range(0, 101, 20):
        y = y_of(percent / 100)
        yield f'<path d="M{left + 50} {y:.0f}h200" stroke="#ddd"/>'
        yield f'<text x="{left + 44}" y="{y + 4:.0f}" text-anchor="end">{percent} %</text>'
    for factor, x in x_of.items():
        yield f'<text x="{x:.0f}" y="218" text-anchor="middle">{factor:g}</text>'
    yield f'<text x="{left + 150}" y="236" text-anchor="middle">offered, times what the store can carry</text>'
    for line, name in enumerate(STORES):
        if outcomes := results.get((name, value)):
            best = max(outcome.done for outcome in outcomes.values()) or 1
            points = " ".join(f"{x_of[factor]:.0f},{y_of(outcomes[factor].done / best):.0f}" for factor in factors)
            yield f'<polyline points="{points}" fill="none" stroke="{COLOURS[name]}" stroke-width="2"/>'
            legend = f"{name}: 100 % is {best:,.0f} puts/s"
            yield f'<text x="{left + 50}" y="{260 + 16 * line}" fill="{COLOURS[name]}">{legend}</text>'


def plot(results: Results, values: Sequence[int], factors: Sequence[float]) -> str:
    size = f'width="{290 * len(values)}" height="305"'
    lines = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">']
    lines += ["<title>Puts that are done in time, by the offered load</title>", f'<rect {size} fill="white"/>']
    for index, value in enumerate(values):
        lines += panel(290 * index, value, results, factors)
    return "\n".join([*lines, "</svg>", ""])
