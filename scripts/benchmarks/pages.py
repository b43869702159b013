"""Records runs in bench-results, and generates every measured figure of the manual and the README from those records.

Each figure stands in a block between two markers. `renew` rewrites all blocks, and a test compares its output with the
committed pages.
"""

import collections
import json
import re
import shutil
from pathlib import Path
from statistics import geometric_mean, median

from benchmarks import results
from benchmarks.experiments import EXPERIMENTS
from benchmarks.ratios import PER_CPU_SECOND, Figure, beside, number
from benchmarks.results import FOLDER, RECORDED_APART, Profile, Profiles, Result, Run, line, provenance, tables
from benchmarks.rows import NAMES, PUBLISHED, SETUPS, SUMMARY
from benchmarks.setups import has_peer
from benchmarks.tools import Unusable

BENCHMARKS_PAGE = "docs/benchmarks.md"
EXPERIMENTS_PAGE = "docs/experiments.md"
GLOMMIO_PAGE = "runtime/decisions/glommio.md"
PAGES = ["README.md", BENCHMARKS_PAGE, EXPERIMENTS_PAGE, GLOMMIO_PAGE, *(page for _, page in RECORDED_APART.values())]
COMMANDS = "Many commands of dht"
# The section for the rows whose names contain each word. Any other row is in the section of its program.
SECTIONS = {
    "runtime-": "The runtime beside other runtimes",
    "library-": "The library",
    "-epoll-": "Without io_uring",
    "-drivers-": "Without io_uring",
    "dht-command-": COMMANDS,
    "balancer-site-": "A whole site on balancer",
}
# The scenarios of scripts/scale that are recorded, with the field of a step that each of them varies.
SCALING_RUNS = {"nodes": "nodes", "classic": "clients"}
VERDICTS = ("wins", "level", "losses")
# The number of losses that the README names.
LOSSES_SHOWN = 4


def record(run: Run, root: Path) -> None:
    """Publishes the rows of `run` and regenerates the documentation. Recorded rows that `run` lacks are kept."""
    results.refuse([objection for result in run.values() for objection in result.objections])
    for file in set(map(results.file_of, run)):
        merged = (results.load(root / file) if (root / file).exists() else {}) | run
        rows = {name: merged[name] for name in NAMES if name in merged and results.file_of(name) == file}
        results.save(rows, root / file)
    renew(root)
    print("Recorded in bench-results, the manual and README.md.")


def recorded_rows(root: Path) -> Run:
    """Returns the recorded rows of all files."""
    paths = (root / file for file in dict.fromkeys(map(results.file_of, NAMES)))
    return {name: result for path in paths if path.exists() for name, result in results.load(path).items()}


def recorded_profiles(root: Path) -> Profiles:
    path = root / FOLDER / "profiles.json"
    return {name: Profile(**fields) for name, fields in json.loads(path.read_bytes()).items()} if path.exists() else {}


def record_profiles(profiles: Profiles, graphs: Path, root: Path) -> None:
    """Publishes profiles as `record` publishes rows, and copies their flame graphs from the directory `graphs`."""
    merged = recorded_profiles(root) | profiles
    results.save({name: merged[name] for name in NAMES if name in merged}, root / FOLDER / "profiles.json")
    for name in profiles:
        shutil.copy(graphs / f"flame-{name}.svg", root / FOLDER)
    renew(root)
    print(f"Recorded in {FOLDER} and {BENCHMARKS_PAGE}.")


def replace_block(path: Path, block: str, label: str = "") -> None:
    """Replaces the text between two markers. `label` selects the block on a page that has several."""
    begin = f"<!-- written by scripts/bench: begin{label and ' '}{label} -->\n"
    end = "<!-- written by scripts/bench: end -->"
    before, _, rest = path.read_text().partition(begin)
    if end not in rest:
        raise Unusable(f"{path} lacks the markers for the figures: {begin}{end}")
    path.write_text(f"{before}{begin}\n{block}\n{rest[rest.index(end) :]}")


def renew(root: Path) -> None:
    """Regenerates all blocks of figures."""
    for file, page in RECORDED_APART.values():
        if (root / file).exists():
            apart = results.load(root / file)
            replace_block(root / page, "\n".join([*tables(apart), provenance(apart)]))
    recorded = recorded_rows(root)
    replace_block(root / BENCHMARKS_PAGE, benchmarks_block(recorded, recorded_profiles(root)))
    replace_block(root / "README.md", readme_block(recorded))
    replace_block(root / GLOMMIO_PAGE, glommio_block(recorded))
    for name, experiment in EXPERIMENTS.items():
        if (path := root / f"bench-results/experiments/{name}.json").exists():
            run = results.load(path)
            shown = experiment.tables(run) if experiment.has_published_tables else []
            replace_block(root / EXPERIMENTS_PAGE, "\n".join([*shown, origin(run)]), name)
    for name, varied in SCALING_RUNS.items():
        if (path := root / f"bench-results/{name}/findings.json").exists():
            replace_block(root / EXPERIMENTS_PAGE, scaling_block(path, varied), name)


def origin(run: Run) -> str:
    """Returns a sentence with the commits and the machines of a run, which is shorter than its `provenance`."""
    dates = {result.commit: result.date for result in sorted(run.values(), key=lambda result: result.date)}
    commits = listed([f"{commit} ({date})" for commit, date in dates.items()])
    machines = "; ".join(sorted({result.machine for result in run.values()}))
    return f"These figures were measured at commit{'s' * (len(dates) > 1)} {commits}. Machine: {machines}.\n"


def listed(words: list[str]) -> str:
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


def contests(recorded: Run) -> Run:
    """Returns the rows that have a ratio to another program. A bound is no measured rate, so it does not count."""
    _, measured = results.split_bounds(recorded)
    return {name: result for name, result in measured.items() if has_peer(list(result.samples)) and result.figures}


def worst_loss(result: Result) -> tuple[str, Figure] | None:
    """Returns the unit and the figure of the lowest ratio whose whole interval is below 1."""
    lost = [(unit, figure) for unit, figure in result.figures.items() if figure.is_loss()]
    return min(lost, key=lambda each: each[1].ratio, default=None)


def verdict_of(result: Result) -> str:
    """A row is a loss if it loses in any unit, even if it wins in another."""
    if worst_loss(result):
        return "losses"
    return "wins" if any(figure.is_lead() for figure in result.figures.values()) else "level"


def program_title(program: str) -> str:
    return "the library" if program == "Ringwise" else f"`{program}`"


def tally(recorded: Run) -> str:
    """Counts the verdicts of each program. The many commands of dht have their own line, or they would dominate."""
    counts: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
    for name, result in contests(recorded).items():
        suffix = ", single commands" if section_of(name, result) == COMMANDS else ""
        counts[program_title(result.program) + suffix][verdict_of(result)] += 1
    text = line("rows beside a peer", *VERDICTS) + "|---|--:|--:|--:|\n"
    text += "".join(line(title, *(count[verdict] for verdict in VERDICTS)) for title, count in counts.items())
    missing = set(PUBLISHED) - set(recorded)
    programs = [program_title(each.contestants[0]) for each in SETUPS if missing & {row.name for row in each.rows}]
    if programs:
        text += f"\n**The counts are incomplete**, because {listed(list(dict.fromkeys(programs)))} have further rows"
        text += " that have not been recorded yet.\n`scripts/bench --list` marks those rows.\n"
    return text


def section_of(name: str, result: Result) -> str:
    return next((title for part, title in SECTIONS.items() if part in name), result.program)


def benchmarks_block(recorded: Run, profiles: Profiles) -> str:
    own = {name: result for name, result in recorded.items() if results.file_of(name).startswith(FOLDER)}
    parts: dict[str, Run] = {}
    for name, result in own.items():
        parts.setdefault(section_of(name, result), {})[name] = result
    sections = ["## Wins and losses\n", tally(recorded), origin(contests(recorded)), losses(contests(recorded))]
    for title, part in parts.items():
        sections += [f"## {title}\n", *([command_summary(part)] if title == COMMANDS else []), *tables(part)]
    if profiles:
        sections.append(profile_section(profiles))
    return "\n".join([*sections, "## The recorded runs\n", provenance(own)])


def command_summary(run: Run) -> str:
    mean = geometric_mean(result.figures[PER_CPU_SECOND].ratio for result in run.values())
    return f"The geometric mean of these ratios is **{mean:.2f}**.\n"


def losses(run: Run) -> str:
    """Returns the section with the figures whose whole interval is below 1."""
    text = ""
    for name, result in run.items():
        lost = [f"{figure} {unit}, {figure.peer}" for unit, figure in result.figures.items() if figure.is_loss()]
        text += line(f"`{name}`", result.title, "; ".join(lost)) if lost else ""
    header = "| row | load | ratio (95 % interval), best peer |\n|---|---|---|\n"
    return "## Where a peer is better\n\n" + (header + text if text else "No interval lies below 1.\n")


def profile_section(profiles: Profiles) -> str:
    text = "## CPU profiles\n\n| flame graph | kernel | TCP send path | largest function in user space | samples |\n"
    text += "|---|--:|--:|---|--:|\n"
    for name, profile in profiles.items():
        shares = (f"{100 * share:.0f} %" for share in (profile.kernel, profile.sending))
        largest = "".join(f"`{function}`, {100 * share:.0f} %" for function, share in profile.user_functions[:1])
        text += line(f"[`{name}`](../{FOLDER}/flame-{name}.svg)", *shares, largest, f"{profile.sample_count:,}")
    commands = sorted({f"`{profile.command}` at commit {profile.commit}" for profile in profiles.values()})
    return f"{text}\nThe profiles were recorded with {', and '.join(commands)}.\n"


def readme_block(recorded: Run) -> str:
    """Returns the headline rows, the counts for each program, and the largest losses among all rows."""
    block = line("load", "unit", "Ringwise", "best peer", "ratio (95 % interval)") + "|---|---|--:|---|--:|\n"
    shown = {title: recorded[name].figures for name, title in SUMMARY.items() if name in recorded}
    for title, row in shown.items():
        for index, (unit, figure) in enumerate(row.items()):
            ratio = figure.verdict() + (" †" if figure.invalid else "")
            peer = f"{number(figure.theirs)}, {figure.peer}"
            block += line("" if index else title, unit, number(figure.ours), peer, ratio)
    if any(figure.invalid for row in shown.values() for figure in row.values()):
        block += "\n† Some measurements were disturbed, or limited by the client.\n"
    block += f"\n{tally(recorded)}\n"
    lost = [(result, *found) for result in contests(recorded).values() if (found := worst_loss(result))]
    if lost:
        block += f"These are the largest of [the losses]({BENCHMARKS_PAGE}#where-a-peer-is-better):\n\n"
    for result, unit, figure in sorted(lost, key=lambda loss: loss[2].ratio)[:LOSSES_SHOWN]:
        # Of a command with its arguments, only the name is shown.
        title = re.sub(r"`(\w+) [^`]*`", lambda command: command[1].upper(), result.title)
        block += f"- {result.program}, {title}: ratio {figure.ratio:.2f} to {figure.peer} ({unit})\n"
    return f"{block}\n{origin(contests(recorded))}"


def glommio_block(recorded: Run) -> str:
    """Compares the echo servers with glommio's, which the other tables show only where it is the best peer."""
    rows = {name: result for name, result in recorded.items() if name.startswith("runtime-echo-")}
    text = line("requests per CPU-second", "glommio's sockets", "our reactor") + "|---|--:|--:|\n"
    for result in rows.values():
        figure = beside(result.samples, "glommio", PER_CPU_SECOND)
        text += line(result.title, number(figure.theirs), number(figure.ours))
    return f"{text}\n{origin(rows)}"


def scaling_block(path: Path, varied: str) -> str:
    """Returns the median rate for each size in the findings of scripts/scale."""
    findings = json.loads(path.read_bytes())
    rates: dict[int, list[float]] = {}
    for step in findings["steps"]:
        rates.setdefault(step[varied], []).append(step["per_second"])
    text = line(varied, *rates) + "|---" + "|--:" * len(rates) + "|\n"
    text += line("requests per second", *(number(median(each)) for each in rates.values()))
    return f"{text}\n{findings['cpu_limit']}\n{findings['environment']}\n"
