"""Repeats rows of scripts/bench with several values of one parameter, and turns their samples into curves."""

import dataclasses
from collections.abc import Callable, Container, Iterable, Iterator
from functools import partial
from statistics import median
from typing import Any

from benchmarks import chart, results, rows
from benchmarks.ratios import INVALID, PER_CPU_SECOND, Sample, number
from benchmarks.setups import Setup, Tier
from benchmarks.testbed import parameters

# A point of a curve: its place on the x axis, and the samples of its rounds.
Point = tuple[int, list[Sample]]
Curves = dict[str, list[Point]]


def sweep(
    row: str, curve: str, parameter: str, values: Iterable[int], contestants: list[str] | None = None, **fixed: int
) -> list[Setup]:
    """Returns a copy of a row's set-up for each value of a parameter. The copied rows are named "CURVE: VALUE"."""
    [setup] = rows.select([row], [], Tier.SPECIAL)
    assert {parameter, *fixed} <= parameters(setup.start) | parameters(setup.rows[0].load), f"{row} lacks a parameter"

    def point(value: int) -> Setup:
        def bound(function: Callable[..., Any]) -> Callable[..., Any]:
            given = fixed | {parameter: value}
            return partial(function, **{name: given[name] for name in parameters(function) & given.keys()})

        title = f"`{row}` with " + ", ".join(f"{name}={each}" for name, each in (fixed | {parameter: value}).items())
        copy = dataclasses.replace(setup.rows[0], name=f"{curve}: {value}", title=title, load=bound(setup.rows[0].load))
        names = contestants or setup.contestants
        return dataclasses.replace(setup, contestants=names, start=bound(setup.start), rows=[copy])

    return list(map(point, values))


def points(run: results.Run, names: Container[str] | None) -> Iterator[tuple[str, int, results.Result]]:
    """Yields the curve, the value and the result of each row, for the sweeps in `names` or else for all."""
    for name, result in run.items():
        curve, _, value = name.rpartition(": ")
        if names is None or curve in names:
            yield curve, int(value), result


def by_row(run: results.Run, names: Container[str] | None = None) -> Curves:
    """Returns a curve for each sweep, with the samples of our program."""
    curves: Curves = {}
    for curve, value, result in points(run, names):
        curves.setdefault(curve, []).append((value, next(iter(result.samples.values()))))
    return curves


def by_ratio(run: results.Run, names: Container[str]) -> Curves:
    """Returns a curve for each sweep. Its samples are our ratios to the peer, instead of our rates."""
    curves: Curves = {}
    for curve, value, result in points(run, names):
        ratios = result.figures[PER_CPU_SECOND].rounds
        curves.setdefault(curve, []).append((value, [{PER_CPU_SECOND: ratio} for ratio in ratios]))
    return curves


def by_contestant(run: results.Run, name: str) -> Curves:
    """Returns a curve for each contestant of one sweep."""
    curves: Curves = {}
    for _, value, result in points(run, [name]):
        for contestant, samples in result.samples.items():
            curves.setdefault(contestant, []).append((value, samples))
    return curves


def by_round(run: results.Run, names: Container[str] | None = None) -> Curves:
    """Returns a curve with a point for each round, for sweeps that have only one value."""
    rounds = {name: enumerate(samples, 1) for name, [(_, samples)] in by_row(run, names).items()}
    return {name: [(turn, [sample]) for turn, sample in each] for name, each in rounds.items()}


@dataclasses.dataclass
class Panel:
    """One chart of a picture. It shows the median and the range of the rounds, and marks mostly invalid points."""

    title: str
    curves: Callable[[results.Run], Curves]
    # The unit of the samples to show, or a function that computes the value.
    value: str | Callable[[Sample], float]
    is_log: bool = False

    def values(self, samples: list[Sample]) -> list[float]:
        return [self.value(sample) if callable(self.value) else float(sample[self.value]) for sample in samples]

    def median(self, samples: list[Sample]) -> float:
        return median(self.values(samples))

    def lines(self, name: str, curve: list[Point]) -> list[dict[str, Any]]:
        """Returns the lines that show one curve, without their colour."""
        places = [(value, self.median(samples)) for value, samples in curve]
        invalid = [place for place, (_, samples) in zip(places, curve, strict=True) if is_invalid(samples)]
        ranges = [(value, min(self.values(each)), max(self.values(each))) for value, each in curve if len(each) > 1]
        return [
            {"name": name, "kind": "Measured", "points": places, "ranges": ranges},
            {"name": f"{name}, invalid", "kind": "Invalid", "points": invalid},
        ]

    def chart(self, run: results.Run, x_label: str) -> chart.LineChart:
        curves = self.curves(run)
        lines = [line | {"colour": colour} for colour, each in enumerate(curves.items()) for line in self.lines(*each)]
        marks: list[float] = sorted({value for curve in curves.values() for value, _ in curve})
        return chart.LineChart(x_label, self.title, self.is_log, marks, lines, whiskers="lowest to highest round")

    def table(self, run: results.Run, x_label: str) -> str:
        """Returns the medians as a Markdown table, with a line for each curve."""
        curves = self.curves(run)
        places = [f"{value:,}" for value, _ in next(iter(curves.values()))]
        text = results.line(f"{self.title}; {x_label}:", *places) + "|---" + "|--:" * len(places) + "|\n"
        for name, curve in curves.items():
            cells = (number(self.median(samples)) + " (invalid)" * is_invalid(samples) for _, samples in curve)
            text += results.line(name, *cells)
        return text


class RoundsPanel(Panel):
    """A chart with a dot for each round, and a line at their median. The rounds are independent, so no line joins them."""

    def lines(self, name: str, curve: list[Point]) -> list[dict[str, Any]]:
        dots, invalid = super().lines(name, curve)
        middle = median(up for _, up in dots["points"])
        ends = [(curve[0][0], middle), (curve[-1][0], middle)]
        return [dots | {"kind": "Samples"}, invalid, {"name": "median", "kind": "Expected", "points": ends}]

    def table(self, run: results.Run, x_label: str) -> str:
        text = (
            results.line(self.title, "rounds", "invalid", "lowest", "median", "highest") + "|---" + "|--:" * 5 + "|\n"
        )
        for name, curve in self.curves(run).items():
            samples = [sample for _, [sample] in curve]
            figures = (number(statistic(self.values(samples))) for statistic in (min, median, max))
            text += results.line(name, len(samples), sum(INVALID in sample for sample in samples), *figures)
        return text


def is_invalid(samples: list[Sample]) -> bool:
    return 2 * sum(INVALID in sample for sample in samples) > len(samples)
