"""Saves, prints and compares benchmark runs.

A row is one benchmark, which compares our program with its peers (similar programs, such as Redis). To record a run is
to publish its results in the repository, under FOLDER.
"""

import dataclasses
import json
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from benchmarks.ratios import INVALID, PER_CPU_SECOND, Figure, Sample, change, figures, medians, number
from benchmarks.rows import balancer_paths, dht_bounds, dht_durable
from benchmarks.tools import Unusable

FOLDER = "bench-results/headline"
BOUNDS_PAGE = "docs/dht/many-cores.md"
# The rows with these prefixes have a file and a page of their own. The bounds for many cores are not measured rates, and
# durable writes and buffered uploads depend on the disk.
RECORDED_APART = {
    dht_bounds.PREFIX: ("bench-results/bounds.json", BOUNDS_PAGE),
    dht_durable.PREFIX: ("bench-results/durability.json", "docs/dht/persistence.md"),
    balancer_paths.PREFIX: ("bench-results/balancer-paths.json", "docs/balancer/nginx.md"),
}
# A run needs at least this many rounds to be compared with another, or to be recorded as an experiment, which has medians.
ROUNDS_MIN = 3
# The rounds that a published interval or a verdict needs. With fewer restarts, their spread is too uncertain.
RECORDED_ROUNDS_MIN = 5


@dataclasses.dataclass
class Result:
    """The samples of one row from all rounds.

    Each row stores its own date, commit, machine and command, because rows can be recorded in separate runs.
    """

    title: str
    samples: dict[str, list[Sample]]
    versions: dict[str, str]
    date: str
    commit: str
    machine: str
    command: str
    # The reasons why this result must not be recorded.
    objections: list[str]
    # The turns of each server in a round. Runs that were saved without this field had one.
    turns: int = 1

    @property
    def program(self) -> str:
        return next(iter(self.samples))

    @property
    def figures(self) -> dict[str, Figure]:
        return figures(self.samples)


@dataclasses.dataclass
class Profile:
    """Where our program spends its CPU time under the load of one row. Each share is a fraction of the total time."""

    sample_count: int
    kernel: float
    # The share in the kernel's TCP send path, which is a part of `kernel`.
    sending: float
    # The functions with the largest shares, excluding the time of their callees.
    kernel_functions: list[tuple[str, float]]
    user_functions: list[tuple[str, float]]
    versions: dict[str, str]
    date: str
    commit: str
    machine: str
    command: str

    def __str__(self) -> str:
        text = f"kernel {self.kernel:.0%}, TCP send path {self.sending:.0%}, {self.sample_count:,} samples\n"
        for place, functions in {"kernel": self.kernel_functions, "user": self.user_functions}.items():
            text += "".join(f"{share:8.1%}  {place:8}{name}\n" for name, share in functions)
        return text


Run = dict[str, Result]
Profiles = dict[str, Profile]


def save(run: Run | Profiles, path: Path) -> None:
    lines = [f"{json.dumps(name)}: {json.dumps(vars(result))}" for name, result in run.items()]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def load(path: Path) -> Run:
    try:
        run = {name: Result(**fields) for name, fields in json.loads(path.read_bytes()).items()}
        if not run or not all(result.figures or medians(result.samples) for result in run.values()):
            raise ValueError("it has no figures")
    except OSError as error:
        raise Unusable(f"Cannot read {path}: {error.strerror}") from error
    except (ValueError, TypeError, AttributeError, LookupError, ArithmeticError) as error:
        raise Unusable(f"{path} is not a saved run of scripts/bench: {error}") from error
    return run


def line(*cells: object) -> str:
    return "| " + " | ".join(map(str, cells)) + " |\n"


def split_bounds(run: Run) -> tuple[Run, Run]:
    """Returns the rows that bound the rate with many cores, and all other rows."""
    bounds = {name: result for name, result in run.items() if name.startswith(dht_bounds.PREFIX)}
    return bounds, {name: result for name, result in run.items() if name not in bounds}


def bounds_table(run: Run, has_titles: bool) -> str:
    """Returns the median and the range of each server's rates. A cell is empty if the row lacks that server."""

    def cell(samples: list[Sample]) -> str:
        rates = [sample[PER_CPU_SECOND] / 1000 for sample in samples]
        return f"{number(median(rates))} ({number(min(rates))}–{number(max(rates))})" if rates else ""

    text = line("1,000 requests per second", f"bound with {dht_bounds.THREADS} threads", "one core", "Valkey")
    text += "|---|--:|--:|--:|\n"
    for name, result in run.items():
        cells = (cell(result.samples.get(server, [])) for server in dht_bounds.CONTESTANTS)
        text += line(result.title if has_titles else name, *cells)
    return text


def label_of(name: str, result: Result, has_titles: bool) -> str:
    return f"{result.title} (`{name}`)" if has_titles else name


def ratios_table(run: Run, has_titles: bool) -> str:
    text = ""
    for name, result in run.items():
        label = label_of(name, result, has_titles)
        for unit, figure in result.figures.items():
            invalid = f"{figure.invalid} of {sum(map(len, result.samples.values()))}" if figure.invalid else ""
            ratio = figure.verdict() if has_titles else figure
            text += line(label, unit, number(figure.ours), f"{number(figure.theirs)}, {figure.peer}", ratio, invalid)
            label = ""
    header = "| row | unit | ours | best peer | ratio (95 % interval) | invalid |\n|---|---|--:|---|--:|--:|\n"
    return text and header + text


def medians_table(run: Run, has_titles: bool) -> str:
    text = ""
    for name, result in run.items():
        label = label_of(name, result, has_titles)
        for unit, values in medians(result.samples).items():
            text += line(label, unit, "; ".join(f"{server} {number(value)}" for server, value in values.items()))
            label = ""
    return text and "| row | unit | median of the rounds |\n|---|---|---|\n" + text


def tables(run: Run, has_titles: bool = True) -> list[str]:
    """Returns a table each for the ratios, the other results and the bounds. An empty table is omitted."""
    bounds, run = split_bounds(run)
    found = [table for table in (ratios_table(run, has_titles), medians_table(run, has_titles)) if table]
    return [*found, bounds_table(bounds, has_titles)] if bounds else found


def aligned(markdown: str) -> str:
    """Formats a Markdown table for a terminal."""
    header, rule, *rows = (row.split("|")[1:-1] for row in markdown.splitlines())
    columns = []
    for marker, *cells in zip(rule, header, *rows, strict=True):
        cells = [cell.strip() for cell in cells]
        pad = str.rjust if marker.endswith(":") else str.ljust
        columns.append([pad(cell, max(map(len, cells))) for cell in cells])
    return "".join("  ".join(row).rstrip() + "\n" for row in zip(*columns, strict=True))


def invalid_measurements(run: Run) -> str:
    """Returns a line for each row and server that has invalid measurements, with the first of their reasons."""
    text = ""
    for name, result in run.items():
        for server, samples in result.samples.items():
            if reasons := [sample[INVALID] for sample in samples if INVALID in sample]:
                text += f"{name}, {server}: {len(reasons)} of {len(samples)} invalid, for example: {reasons[0]}\n"
    return text


def provenance(run: Run) -> str:
    """Describes when, where and how the rows were measured."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for name, result in run.items():
        groups.setdefault((result.date, result.commit, result.command, result.machine), []).append(name)
    text = ""
    for (date, commit, command, machine), names in sorted(groups.items(), key=lambda group: -len(group[1])):
        subject = "The figures of " + ", ".join(f"`{name}`" for name in names) if text else "The figures"
        versions = sorted({f"{tool} {version}" for name in names for tool, version in run[name].versions.items()})
        text += f"{subject} were measured on {date} at commit {commit} with `{command}`.\n"
        turns = max(run[name].turns for name in names)
        method = f"alternated between them in up to {turns} turns" if turns > 1 else "measured each of them once"
        text += f"Each round started new servers, and {method}.\n"
        text += f"Machine: {machine}." + f" Versions: {', '.join(versions)}." * bool(versions) + "\n"
    return text


def pairs(before: Run, after: Run) -> Iterator[tuple[str, str, Figure, Figure]]:
    """Yields (row name, unit, old figure, new figure) for each row and unit that both runs have.

    The figures consider only the peers that were measured in both runs.
    """
    for name in (name for name in before if name in after):
        contestants = [each for each in before[name].samples if each in after[name].samples]
        if len(contestants) > 1:
            old, new = (figures({each: run[name].samples[each] for each in contestants}) for run in (before, after))
            yield from ((name, unit, old[unit], new[unit]) for unit in old if unit in new)


def compare(before: Run, after: Run) -> bool:
    """Prints the ratios of two runs side by side, and returns whether the runs agree."""
    common = list(pairs(before, after))
    if not common:
        raise Unusable("The two runs have no row with a common peer.")
    text = "| row | unit | before | after | after / before | verdict |\n|---|---|--:|--:|--:|---|\n"
    verdicts = []
    for name, unit, old, new in common:
        factor, verdict = f"{new.ratio / old.ratio:.2f}", "too few rounds"
        if min(len(old.rounds), len(new.rounds)) >= ROUNDS_MIN:
            low, high = change(old.rounds, new.rounds, len(common))
            factor += f" ({low:.2f}–{high:.2f})"
            verdict = "better" if low > 1 else "worse" if high < 1 else "agree"
        verdicts.append(verdict)
        remark = ", but no overlap" * (verdict == "agree" and not old.overlaps(new))
        text += line(name, unit, old, new, factor, verdict + remark)
    print(f"{aligned(text)}\nBefore: {provenance(before)}After: {provenance(after)}")
    if unpaired := sorted((before.keys() | after.keys()) - {name for name, *_ in common}):
        print(f"Not compared, because one run lacks the row or its peers: {', '.join(unpaired)}.")
    everything = [*before.values(), *after.values()]
    for objection in sorted({objection for result in everything for objection in result.objections}):
        print(f"One of the runs is in doubt: {objection}.")
    overlapping = sum(old.overlaps(new) for _, _, old, new in common)
    print(f"{verdicts.count('agree')} of {len(common)} ratios agree. {overlapping} pairs of 95 % intervals overlap.")
    print("The intervals of after / before have 95 % confidence for the whole table. A ratio agrees if its interval")
    print("includes 1, so any change within that interval remains possible. More rounds or fewer rows narrow it.")
    # Two runs of the same command select the same rows. If one of the runs lacks a row, that row must have failed.
    has_failed_rows = unpaired and len({result.command for result in everything}) == 1
    return set(verdicts) == {"agree"} and not has_failed_rows


def refuse(objections: list[str]) -> None:
    if objections:
        raise Unusable(f"This run cannot be recorded, because {' and '.join(sorted(set(objections)))}.")


def file_of(name: str) -> str:
    """Returns the file in which a row is recorded, relative to the repository's root."""
    files = (file for prefix, (file, _) in RECORDED_APART.items() if name.startswith(prefix))
    return next(files, f"{FOLDER}/result.json")
