"""Turns the samples of a row into ratios with confidence intervals.

The speed of a machine drifts, so a ratio is taken within each round. The result is the geometric mean of these ratios,
and its interval is Student's 95 % interval for the mean of their logarithms. No round is discarded.
"""

import math
from statistics import fmean, geometric_mean, stdev
from typing import NamedTuple

PER_CPU_SECOND = "per CPU-second"
PER_SECOND = "per second"
MILLISECONDS = "ms"
BYTES = "bytes"
LOWER_IS_BETTER = (MILLISECONDS, BYTES)
INVALID = "invalid"
# The 97.5 % quantile of Student's distribution, by degrees of freedom. Between two entries, the larger quantile applies.
STUDENT = {
    1: 12.71,
    2: 4.31,
    3: 3.19,
    4: 2.78,
    5: 2.58,
    6: 2.45,
    7: 2.37,
    8: 2.31,
    9: 2.27,
    11: 2.21,
    19: 2.1,
    39: 2.03,
}

# One measurement of one server: a value for each unit, and loadgen's reason under INVALID if it gave that verdict.
Sample = dict[str, float | str]


class Figure(NamedTuple):
    """Our result beside that of the best peer. A ratio above 1 always means that ours is better."""

    ours: float
    peer: str
    theirs: float
    ratio: float
    low: float
    high: float
    # The number of measurements of both servers that loadgen declared invalid.
    invalid: int

    def __str__(self) -> str:
        spread = f"{self.low:.2f}–{self.high:.2f}" if math.isfinite(self.high) else "one round"
        return f"{self.ratio:.2f} ({spread})"

    def overlaps(self, other: "Figure") -> bool:
        return self.low <= other.high and other.low <= self.high


def interval(ratios: list[float]) -> tuple[float, float]:
    """Returns the bounds, rounded outwards to the two decimal places that are printed."""
    if len(ratios) < 2:
        return 0, math.inf
    logs = [math.log(ratio) for ratio in ratios]
    quantile = min(value for degrees, value in STUDENT.items() if degrees < len(logs))
    margin = quantile * stdev(logs) / math.sqrt(len(logs))
    return math.floor(100 * math.exp(fmean(logs) - margin)) / 100, math.ceil(100 * math.exp(fmean(logs) + margin)) / 100


def figures(samples: dict[str, list[Sample]]) -> dict[str, Figure]:
    """Returns a figure for each unit. `samples` has the rounds of each contestant, and ours comes first."""
    ours, *peers = samples

    def beside(peer: str, unit: str) -> Figure:
        own, theirs = ([sample[unit] for sample in samples[name]] for name in (ours, peer))
        ratios = [b / a if unit in LOWER_IS_BETTER else a / b for a, b in zip(own, theirs, strict=True)]
        invalid = sum(INVALID in sample for sample in samples[ours] + samples[peer])
        return Figure(
            geometric_mean(own), peer, geometric_mean(theirs), geometric_mean(ratios), *interval(ratios), invalid
        )

    units = [unit for unit in samples[ours][0] if unit != INVALID]
    return {unit: min((beside(peer, unit) for peer in peers), key=lambda figure: figure.ratio) for unit in units}
