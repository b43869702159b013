"""Turns a benchmark's samples into ratios between our program and its peers (similar programs, such as Redis).

A round starts new servers, which take many short turns (see rounds.py). The turns of each server are combined into one
sample, and our program is only compared with a peer's sample from the same round. This gives one ratio per round. The
result is the geometric mean of these ratios, and its confidence interval is Student's 95 % interval for the mean of
their logarithms. No round is discarded.
"""

import functools
import math
from statistics import fmean, geometric_mean, median, stdev, variance
from typing import Any, NamedTuple

PER_CPU_SECOND = "per CPU-second"
# The CPU time of the server, the client and the server behind a proxy. On loopback, the kernel's work for a large
# transfer can be charged to either end, so the server's time alone can mislead.
PER_TOTAL_CPU_SECOND = "per CPU-second with the client"
PER_SECOND = "per second"
RATES = (PER_CPU_SECOND, PER_TOTAL_CPU_SECOND, PER_SECOND)
MILLISECONDS = "ms"
BYTES = "bytes"
HIT_RATIO = "hit ratio"
LOWER_IS_BETTER = (MILLISECONDS, BYTES)
# Only these units are turned into ratios. For any other unit, the result is the median of each server.
COMPARED = (*RATES, HIT_RATIO, *LOWER_IS_BETTER)
INVALID = "invalid"
# The probability that an interval misses the true value.
RISK = 0.05
BISECTION_STEPS = 50

# One measurement of one server, which maps each unit to its value. If the measurement was disturbed, the additional key
# INVALID holds the reason.
Sample = dict[str, Any]


class Figure(NamedTuple):
    """Our result compared with that of the best peer. A ratio above 1 always means that our program is better."""

    ours: float
    peer: str
    theirs: float
    ratio: float
    low: float
    high: float
    # The number of invalid measurements of our program and all peers. A losing peer counts too, because it might have
    # been the best peer without the disturbance.
    invalid: int
    # The ratio within each round.
    rounds: list[float]

    def __str__(self) -> str:
        spread = f"{self.low:.2f}–{self.high:.2f}" if math.isfinite(self.high) else "one round"
        return f"{self.ratio:.2f} ({spread})"

    def is_loss(self) -> bool:
        """Whether the whole interval is below 1. `high` is rounded up, so 1.00 stands for a bound above 0.99."""
        return self.high <= 1 and self.ratio < 1

    def is_lead(self) -> bool:
        """Whether the whole interval is above 1."""
        return self.low >= 1 and self.ratio > 1

    def verdict(self) -> str:
        """Returns the ratio with its interval. The word "level" replaces a ratio whose interval includes 1."""
        return str(self) if self.is_lead() or self.is_loss() else f"level ({self.low:.2f}–{self.high:.2f})"

    def overlaps(self, other: "Figure") -> bool:
        return self.low <= other.high and other.low <= self.high


def number(value: float) -> str:
    """Formats a value with three significant digits."""
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 99.95 else f"{value:#.3g}"


def combined(turns: list[Sample]) -> Sample:
    """Combines the turns of one server into its sample for the round, which is invalid if any turn is.

    Rates use the geometric mean, so that a slow period cancels out of a ratio if it hits both servers. Latencies use the
    median, because one stall of the machine can multiply the p99 of a turn by a hundred.
    """
    if len(turns) == 1:
        return turns[0]
    values = {unit: [turn[unit] for turn in turns] for unit in turns[0] if unit != INVALID}
    sample: Sample = {unit: geometric_mean(each) if unit in RATES else median(each) for unit, each in values.items()}
    if reasons := [turn[INVALID] for turn in turns if INVALID in turn]:
        sample[INVALID] = f"{reasons[0]} ({len(reasons)} of {len(turns)} turns)"
    return sample


@functools.cache
def student(degrees: int, risk: float) -> float:
    """Returns the two-sided critical value of Student's t distribution: |t| exceeds it with the probability `risk`."""

    # With t = sqrt(degrees) * tan(angle), the density is proportional to cos(angle) ** (degrees - 1).
    def integral(angle: float) -> float:
        area = angle if degrees % 2 else math.sin(angle)
        for power in range(3 - degrees % 2, degrees, 2):
            area = (math.cos(angle) ** (power - 1) * math.sin(angle) + (power - 1) * area) / power
        return area

    low, high = 0.0, math.pi / 2
    target = (1 - risk) * integral(high)
    for _ in range(BISECTION_STEPS):
        middle = (low + high) / 2
        low, high = (middle, high) if integral(middle) < target else (low, middle)
    return math.sqrt(degrees) * math.tan(high)


def bounds(log_mean: float, margin: float) -> tuple[float, float]:
    """Returns an interval, rounded outwards to the two decimal places that are printed."""
    return math.floor(100 * math.exp(log_mean - margin)) / 100, math.ceil(100 * math.exp(log_mean + margin)) / 100


def interval(ratios: list[float]) -> tuple[float, float]:
    if len(ratios) < 2:
        return 0, math.inf
    logs = [math.log(ratio) for ratio in ratios]
    return bounds(fmean(logs), student(len(logs) - 1, RISK) * stdev(logs) / math.sqrt(len(logs)))


def change(before: list[float], after: list[float], comparisons: int) -> tuple[float, float]:
    """Returns Welch's confidence interval for the factor by which a ratio has changed between two runs.

    `before` and `after` hold the ratio of each round. RISK is divided by the number of comparisons (Bonferroni's
    correction). With 95 % confidence, the intervals of all comparisons then contain their true values at once.
    """
    old, new = ([math.log(ratio) for ratio in ratios] for ratios in (before, after))
    old_error, new_error = variance(old) / len(old), variance(new) / len(new)
    squared_error = old_error + new_error
    weight = old_error / squared_error if squared_error else 0.5
    degrees = math.floor(1 / (weight**2 / (len(old) - 1) + (1 - weight) ** 2 / (len(new) - 1)))
    return bounds(fmean(new) - fmean(old), student(degrees, RISK / comparisons) * math.sqrt(squared_error))


def beside(samples: dict[str, list[Sample]], peer: str, unit: str) -> Figure:
    """Compares our program with `peer`. `samples` maps each program to its samples, and our program comes first."""
    ours = next(iter(samples))
    own, theirs = ([sample[unit] for sample in samples[name]] for name in (ours, peer))
    ratios = [b / a if unit in LOWER_IS_BETTER else a / b for a, b in zip(own, theirs, strict=True)]
    invalid = sum(INVALID in sample for rounds in samples.values() for sample in rounds)
    return Figure(
        geometric_mean(own), peer, geometric_mean(theirs), geometric_mean(ratios), *interval(ratios), invalid, ratios
    )


def against_best(per_peer: list[Figure]) -> Figure:
    """Returns the figure with the lowest ratio, with its interval extended down to the lowest bound of any peer.

    A peer with noisy results may really be the best one, so a lead counts only if it holds against every peer.
    """
    best = min(per_peer, key=lambda figure: figure.ratio)
    return best._replace(low=min(figure.low for figure in per_peer))


def figures(samples: dict[str, list[Sample]]) -> dict[str, Figure]:
    """For each unit, returns the figure that compares our program with the peer that is best in that unit.

    A unit has no figure if there is no peer, or if one of its values is not positive.
    """
    ours, *peers = samples
    everything = [sample for rounds in samples.values() for sample in rounds]
    units = [unit for unit in samples[ours][0] if unit in COMPARED and all(sample[unit] > 0 for sample in everything)]
    return {unit: against_best([beside(samples, peer, unit) for peer in peers]) for unit in units if peers}


def medians(samples: dict[str, list[Sample]]) -> dict[str, dict[str, float]]:
    """For each unit that has no figure, returns the median of each server."""
    omitted = {INVALID, *figures(samples)}
    units = [unit for unit in next(iter(samples.values()))[0] if unit not in omitted]
    return {unit: {name: median(each[unit] for each in samples[name]) for name in samples} for unit in units}
