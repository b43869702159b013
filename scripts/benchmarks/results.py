"""Saves, prints and compares benchmark runs, and generates the documentation from the recorded run.

A row is one benchmark, which compares our program with its peers (similar programs, such as Redis). To record a run is
to publish its results in the repository, under FOLDER.
"""

import dataclasses
import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from statistics import geometric_mean, median

from benchmarks.ratios import INVALID, PER_CPU_SECOND, Figure, Sample, change, figures, medians, number
from benchmarks.rows import NAMES, SUMMARY, balancer_paths, dht_bounds, dht_durable
from benchmarks.setups import tool_of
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
BEGIN = "<!-- written by scripts/bench: begin -->\n"
END = "<!-- written by scripts/bench: end -->"
COMMANDS = "Many commands of dht"
# The section for the rows whose names contain each word. Any other row is in the section of its program.
SECTIONS = {
    "runtime-": "The runtime beside other runtimes",
    "-epoll-": "Without io_uring",
    "-drivers-": "Without io_uring",
    "dht-command-": COMMANDS,
    "balancer-site-": "A whole site on balancer",
}
# The number of losses that the README names.
LOSSES_SHOWN = 4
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


def record(run: Run, root: Path) -> None:
    """Publishes the rows of `run` and regenerates the documentation. Recorded rows that `run` lacks are kept."""
    refuse([objection for result in run.values() for objection in result.objections])
    for file in set(map(file_of, run)):
        merged = (load(root / file) if (root / file).exists() else {}) | run
        save({name: merged[name] for name in NAMES if name in merged and file_of(name) == file}, root / file)
    renew(root)
    print("Recorded in bench-results, the manual and README.md.")


def recorded_profiles(root: Path) -> Profiles:
    path = root / FOLDER / "profiles.json"
    return {name: Profile(**fields) for name, fields in json.loads(path.read_bytes()).items()} if path.exists() else {}


def record_profiles(profiles: Profiles, graphs: Path, root: Path) -> None:
    """Publishes profiles as `record` publishes rows, and copies their flame graphs from the directory `graphs`."""
    merged = recorded_profiles(root) | profiles
    save({name: merged[name] for name in NAMES if name in merged}, root / FOLDER / "profiles.json")
    for name in profiles:
        shutil.copy(graphs / f"flame-{name}.svg", root / FOLDER)
    renew(root)
    print(f"Recorded in {FOLDER} and docs/benchmarks.md.")


def profile_section(profiles: Profiles) -> str:
    text = "## CPU profiles\n\n| flame graph | kernel | TCP send path | largest function in user space | samples |\n"
    text += "|---|--:|--:|---|--:|\n"
    for name, profile in profiles.items():
        shares = (f"{100 * share:.0f} %" for share in (profile.kernel, profile.sending))
        largest = "".join(f"`{function}`, {100 * share:.0f} %" for function, share in profile.user_functions[:1])
        text += line(f"[`{name}`](../{FOLDER}/flame-{name}.svg)", *shares, largest, f"{profile.sample_count:,}")
    commands = sorted({f"`{profile.command}` at commit {profile.commit}" for profile in profiles.values()})
    return f"{text}\nThe profiles were recorded with {', and '.join(commands)}.\n"


def section_of(name: str, result: Result) -> str:
    return next((title for part, title in SECTIONS.items() if part in name), result.program)


def command_summary(run: Run) -> str:
    """Summarizes the many rows of dht's commands. `losses` lists those in which a peer is faster."""
    ratios = {name: result.figures[PER_CPU_SECOND].ratio for name, result in run.items()}
    lowest, highest = min(ratios, key=ratios.__getitem__), max(ratios, key=ratios.__getitem__)
    return (
        f"Over the rows `dht-command-*`, the geometric mean of the ratio to the best peer is "
        f"**{geometric_mean(ratios.values()):.2f}** per CPU-second, and {sum(ratio > 1 for ratio in ratios.values())} "
        f"of {len(ratios)} ratios are above 1.\nThey range from {ratios[lowest]:.2f} (`{lowest}`) to {ratios[highest]:.2f} "
        f"(`{highest}`). [The saved run](../{FOLDER}/result.json) has all samples.\n"
    )


def losses(run: Run) -> str:
    """Returns the section with the figures whose whole interval is below 1."""
    text = ""
    for name, result in run.items():
        lost = [f"{figure} {unit}, {figure.peer}" for unit, figure in result.figures.items() if figure.is_loss()]
        text += line(f"`{name}`", result.title, "; ".join(lost)) if lost else ""
    header = "| row | load | ratio (95 % interval), best peer |\n|---|---|---|\n"
    return "## Where a peer is better\n\n" + (header + text if text else "No interval lies below 1.\n")


def replace_block(path: Path, block: str) -> None:
    before, _, rest = path.read_text().partition(BEGIN)
    if END not in rest:
        raise Unusable(f"{path} lacks the markers for the figures: {BEGIN}{END}")
    path.write_text(f"{before}{BEGIN}\n{block}\n{rest[rest.index(END) :]}")


def renew(root: Path) -> None:
    for file, page in RECORDED_APART.values():
        if (root / file).exists():
            apart = load(root / file)
            replace_block(root / page, "\n".join([*tables(apart), provenance(apart)]))
    run = load(root / FOLDER / "result.json")
    parts: dict[str, Run] = {}
    for name, result in run.items():
        parts.setdefault(section_of(name, result), {})[name] = result
    sections = [provenance(run)]
    for title, part in parts.items():
        sections += [f"## {title}\n", *([command_summary(part)] if title == COMMANDS else tables(part))]
    sections.append(losses(run))
    if profiles := recorded_profiles(root):
        sections.append(profile_section(profiles))
    replace_block(root / "docs/benchmarks.md", "\n".join(sections))
    summarize(run, root)


def summarize(run: Run, root: Path) -> None:
    """Writes the README's table, and the largest losses among all rows."""
    block = line("load", "unit", "Ringwise", "best peer", "ratio (95 % interval)") + "|---|---|--:|---|--:|\n"
    shown = {title: run[name].figures for name, title in SUMMARY.items() if name in run}
    for title, row in shown.items():
        for index, (unit, figure) in enumerate(row.items()):
            ratio = figure.verdict() + (" †" if figure.invalid else "")
            block += line(
                "" if index else title, unit, number(figure.ours), f"{number(figure.theirs)}, {figure.peer}", ratio
            )
    if any(figure.invalid for row in shown.values() for figure in row.values()):
        block += "\n† Some measurements were disturbed, or limited by the client.\n"
    contests = [result for result in run.values() if {tool_of(each) for each in result.samples} - {result.program}]
    lost = [(result, *found) for result in contests if (found := worst_loss(result))]
    block += (
        f"\n[A peer is better](docs/benchmarks.md#where-a-peer-is-better) in {len(lost)} of the {len(contests)} rows"
    )
    block += " that have peers." + (" These are the largest losses:\n\n" if lost else "\n")
    for result, unit, figure in sorted(lost, key=lambda loss: loss[2].ratio)[:LOSSES_SHOWN]:
        # Of a command with its arguments, only the name is shown.
        title = re.sub(r"`(\w+) [^`]*`", lambda command: command[1].upper(), result.title)
        block += f"- {result.program}, {title}: ratio {figure.ratio:.2f} to {figure.peer} ({unit})\n"
    replace_block(root / "README.md", block)


def worst_loss(result: Result) -> tuple[str, Figure] | None:
    """Returns the unit and the figure of the lowest ratio whose whole interval is below 1."""
    lost = [(unit, figure) for unit, figure in result.figures.items() if figure.is_loss()]
    return min(lost, key=lambda each: each[1].ratio, default=None)
