"""Judges the runs that compare our program with itself: `--baseline` and `--check-method`."""

from benchmarks import slowdown
from benchmarks.ratios import PER_CPU_SECOND, Figure, beside
from benchmarks.results import RECORDED_ROUNDS_MIN, Run, aligned, line, medians_table
from benchmarks.rounds import COPY, SLOWED
from benchmarks.tools import Unusable

# The smallest change that the benchmarks must detect.
TOLERANCE = 0.05
# The rows of --check-method, unless --only selects others.
CHECKED_ROWS = ["dht-core-get", "balancer-core-http1"]
TRUE_RATIOS = {COPY: 1, SLOWED: 1 - slowdown.SHARE}
HOLDS = "holds"


def verdict(figure: Figure, low: float, high: float = float("inf")) -> str:
    """Returns whether the figure's whole interval lies between two limits, or outside them, or neither."""
    low, high = round(low, 2), round(high, 2)
    if len(figure.rounds) < RECORDED_ROUNDS_MIN:
        return "too few rounds"
    if low <= figure.low and figure.high <= high:
        return HOLDS
    return "fails" if figure.high <= low or high <= figure.low else "undecided"


def against_baseline(run: Run) -> tuple[str, bool]:
    """Returns a report, and whether the run shows that no row has lost TOLERANCE."""
    text = "| row | unit | this build / baseline (95 % interval) | verdict |\n|---|---|--:|---|\n"
    verdicts = []
    for name, result in run.items():
        for unit, figure in result.figures.items():
            verdicts.append(verdict(figure, 1 - TOLERANCE))
            text += line(name, unit, figure, verdicts[-1])
    tables = filter(None, [text, medians_table(run, has_titles=False)])
    rule = f"A ratio holds if its whole interval is at least {1 - TOLERANCE}."
    return "\n".join([*map(aligned, tables), summary(verdicts, rule)]), set(verdicts) == {HOLDS}


def of_method(run: Run) -> tuple[str, bool]:
    """Returns a report, and whether the run has found each known ratio to within TOLERANCE.

    Only the CPU time is judged. The true rate of the slowed copy is unknown, because the client may limit it.
    """
    text = "| row | server | true ratio | measured (95 % interval) | verdict |\n|---|---|--:|--:|---|\n"
    verdicts = []
    for name, result in run.items():
        if PER_CPU_SECOND not in result.figures:
            raise Unusable(f"--check-method needs rows that measure requests {PER_CPU_SECOND}, which {name} does not.")
        for suffix, truth in TRUE_RATIOS.items():
            pair = {each: result.samples[each] for each in (result.program + suffix, result.program)}
            figure = beside(pair, result.program, PER_CPU_SECOND)
            verdicts.append(verdict(figure, truth - TOLERANCE, truth + TOLERANCE))
            text += line(name, result.program + suffix, f"{truth:.2f}", figure, verdicts[-1])
    rule = f"A ratio {PER_CPU_SECOND} holds if its whole interval is within {TOLERANCE} of the true ratio."
    return f"{aligned(text)}\n{summary(verdicts, rule)}", set(verdicts) == {HOLDS}


def summary(verdicts: list[str], rule: str) -> str:
    advice = " More --rounds narrow the intervals." * bool(set(verdicts) - {HOLDS, "fails"})
    return f"{verdicts.count(HOLDS)} of {len(verdicts)} ratios hold. {rule}{advice}\n"
