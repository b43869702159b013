"""Compares our programs with similar programs (their peers), such as Redis, nginx and Celery.

Each benchmark is called a row. For each row, the script prints the ratio between our program and the best peer, with
its 95 % confidence interval. A ratio above 1 means that our program is better.

  scripts/bench                                  build, install the peers under target/, and measure the headline rows
  scripts/bench --published                      measure all rows that the manual publishes
  scripts/bench --only dht-core,http2            measure some rows
  scripts/bench --only dht-bound --rounds 5      measure bounds on the rates of dht with 16 cores
  scripts/bench --only skew -- --duration 3s     pass options to loadgen
  scripts/bench --only kills --with times=5      change a parameter of a load
  scripts/bench --profile --only dht-log         show where our program spends its CPU time, and draw flame graphs
  scripts/bench --only runtime- --baseline DIR   check that no row has lost 5 % since the build in DIR
  scripts/bench --check-method                   check that this machine can tell a copy from one that is a tenth slower
  scripts/bench --compare OLD.json NEW.json      check whether two saved runs agree
  scripts/bench --record RUN.json                publish a saved run

Each round starts new servers, which take turns of about 0.1 s. The interval is taken across the rounds.
The headline rows take about an hour after the build. They need an idle machine, but not root.
Exit status: 0 success, 1 a program failed, 2 a prerequisite is missing or an argument is wrong, 3 compared runs differ
or a ratio of --baseline or --check-method does not hold.
"""

import argparse
import dataclasses
import os
import platform
import re
import shlex
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from support.programs import ROOT

from benchmarks import flame, pages, profiles, results, rounds, rows, tools, verdicts
from benchmarks.ratios import Sample
from benchmarks.rounds import BASELINE, FAILURES
from benchmarks.setups import Setup, Tier
from benchmarks.testbed import CPUS, Testbed, parameters
from benchmarks.tools import Unusable

ROUNDS = 10
# This gives an even number of turns, both short and long.
SECONDS = 1.2
SECONDS_MAX = 600
REPORTS = ROOT / "report/bench"
# A profile runs each load this many times longer, to collect enough samples.
PROFILE_LENGTH = 4
PROFILE_SECONDS = 0.3
BUSY_SAMPLE_SECONDS = 0.5
BUSY_SHARE_MAX = 0.1
WITHOUT_PEERS = "it compares our program with itself"


def assignment(text: str) -> tuple[str, int | str]:
    name, value = text.split("=", 1)
    return name, int(value) if value.isdecimal() else value


def default_seconds(arguments: argparse.Namespace) -> float:
    return PROFILE_SECONDS if arguments.profile else SECONDS


def instances(arguments: argparse.Namespace) -> list[str]:
    """Returns the suffixes of the further instances of our program that replace the peers, if any."""
    return [BASELINE] if arguments.baseline else list(verdicts.TRUE_RATIOS) if arguments.check_method else []


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "scripts/bench", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add_names = partial(add, type=lambda text: text.lower().split(","), action="extend", default=[], metavar="NAME,...")
    add_names("--only", help="select rows by name or part of a name")
    add("--all", action="store_true", help="also measure the extra rows; special rows run only if --only selects them")
    add("--published", action="store_true", help="measure all rows that the manual publishes")
    add("--profile", action="store_true", help="run each load once on our program under perf, without the peers")
    add_names("--peers", help=f"compare only with these peers; the choices are {', '.join(rows.PEERS)}")
    add("--rounds", type=int, default=ROUNDS, help="how often to start new servers (default: %(default)s)")
    add("--seconds", type=float, help=f"the sum of a server's turns in a round (default: {SECONDS})")
    add("--scale", type=float, default=1, help="multiply the sizes of large data sets and of experiments by this")
    add_pairs = partial(add, type=assignment, action="append", default=[])
    add_pairs("--with", dest="overrides", metavar="NAME=VALUE", help="set a parameter of the rows; repeatable")
    add_pairs("--use", metavar="TOOL=PATH", help="use this program instead of building or finding it; repeatable")
    add("--programs", type=lambda text: Path(text).resolve(), metavar="DIR", help="use these programs; build nothing")
    add("--commit", help="the commit from which --programs were built")
    add("--no-install", action="store_true", help="use only the peers that are already installed")
    add("--save", type=Path, metavar="FILE", help="where to save the run (default: report/bench/TIME.json)")
    add("loadgen_options", nargs="*", metavar="-- OPTION", help="further options for `loadgen run`")
    add = parser.add_mutually_exclusive_group().add_argument
    add("--list", action="store_true", help="list the rows")
    add("--compare", type=Path, nargs=2, metavar="FILE", help="compare two saved runs")
    add("--record", type=Path, nargs="?", const=True, metavar="FILE", help="publish this run, or the saved run FILE")
    add("--renew", action="store_true", help="only regenerate the tables and charts from bench-results")
    add("--baseline", type=lambda text: Path(text).resolve(), metavar="DIR", help="replace the peers with this build")
    add("--check-method", action="store_true", help="replace the peers with a copy and a slowed copy of our program")
    parser.set_defaults(rounds_min=results.RECORDED_ROUNDS_MIN)
    arguments = parser.parse_args(words)
    if arguments.seconds is None:
        arguments.seconds = default_seconds(arguments)
    if instances(arguments) and (arguments.profile or arguments.peers):
        parser.error("--baseline and --check-method cannot be combined with --profile or --peers")
    if arguments.rounds < 1 or not 0.1 <= arguments.seconds <= SECONDS_MAX or not arguments.scale > 0:
        parser.error(f"--rounds must be at least 1, --seconds between 0.1 and {SECONDS_MAX}, and --scale above 0")
    if unknown := dict(arguments.use).keys() - tools.KNOWN:
        parser.error(f"--use {min(unknown)} is unknown; the choices are {', '.join(sorted(tools.KNOWN))}")
    if arguments.loadgen_options and "--" not in words:
        parser.error(f"unexpected argument {arguments.loadgen_options[0]}; choose rows with --only")
    if any(option.startswith(("--warm-up", "-w")) for option in arguments.loadgen_options):
        parser.error("loadgen's warm-up cannot be changed, because it determines when the server's CPU time is read")
    if arguments.profile and (arguments.save or arguments.compare or isinstance(arguments.record, Path)):
        parser.error("--profile does not read or write a saved run")
    return arguments


def busy_share() -> float:
    """Returns the share of all CPUs that is in use while this script sleeps."""

    def ticks() -> list[int]:
        return [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]

    before = ticks()
    time.sleep(BUSY_SAMPLE_SECONDS)
    used = [new - old for old, new in zip(before, ticks(), strict=True)]
    idle, iowait = used[3:5]
    return 1 - (idle + iowait) / sum(used)


def objections(arguments: argparse.Namespace, completed: int, busy: float) -> list[str]:
    commit = provenance(arguments)["commit"]
    conditions = {
        f"the commit of its programs is {commit}": commit == "unknown" or commit.endswith("(modified)"),
        "options for loadgen have changed the loads": arguments.loadgen_options,
        "--with or --scale has changed the loads": arguments.overrides or arguments.scale != 1,
        f"other processes used {busy:.0%} of the CPUs": busy > BUSY_SHARE_MAX,
        f"it has fewer than {arguments.rounds_min} rounds": completed < arguments.rounds_min,
        f"it ended after {completed} of {arguments.rounds} rounds": completed < arguments.rounds,
        "--peers may have left out the best peer": arguments.peers,
        WITHOUT_PEERS: instances(arguments),
    }
    return [objection for objection, applies in conditions.items() if applies]


def current_commit() -> str:
    git = f"git -C {shlex.quote(str(ROOT))}"
    status, commit = subprocess.getstatusoutput(f"{git} rev-parse --short=12 HEAD")
    changes = subprocess.getoutput(f"{git} status --porcelain --untracked-files=no -- . ':!bench-results' ':!*.md'")
    return "unknown" if status else f"{commit} (modified)" if changes else commit


def provenance(arguments: argparse.Namespace) -> dict[str, str]:
    """Returns the date, commit, machine and command line of this run.

    The command line includes only the options that affect the figures. Paths outside the repository are omitted,
    because they mean nothing on another machine.
    """
    words = ["scripts/bench"] + ["--profile"] * arguments.profile + ["--all"] * arguments.all
    words += ["--published"] * arguments.published + ["--check-method"] * arguments.check_method
    words += ["--baseline", arguments.baseline.name] if arguments.baseline else []
    if arguments.programs and arguments.programs.is_relative_to(ROOT):
        words += ["--programs", str(arguments.programs.relative_to(ROOT))]
    defaults = {"only": [], "peers": [], "rounds": ROUNDS, "seconds": default_seconds(arguments), "scale": 1}
    for option, default in defaults.items():
        if (value := getattr(arguments, option)) != default:
            words += [f"--{option}", ",".join(value) if isinstance(value, list) else str(value)]
    words += [f"--with={name}={value}" for name, value in arguments.overrides]
    if arguments.loadgen_options:
        words += ["--", *arguments.loadgen_options]
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "commit": arguments.commit or ("unknown" if arguments.programs or arguments.use else current_commit()),
        "machine": f"{model[1] if model else platform.machine()}, {len(CPUS)} CPUs, Linux {platform.release()}",
        "command": shlex.join(words),
    }


def patterns(arguments: argparse.Namespace) -> list[str]:
    chosen = [*arguments.only, *rows.PUBLISHED * arguments.published]
    return chosen or verdicts.CHECKED_ROWS * arguments.check_method


def select(arguments: argparse.Namespace, peers: list[str]) -> list[Setup]:
    setups = rows.select(patterns(arguments), peers, Tier.EXTRA if arguments.all else Tier.HEADLINE)
    functions = [setup.start for setup in setups] + [row.load for setup in setups for row in setup.rows]
    choices = set().union(*map(parameters, functions))
    if unknown := dict(arguments.overrides).keys() - choices:
        raise Unusable(f"--with {min(unknown)} is unknown; the chosen rows have: {', '.join(sorted(choices))}")
    if arguments.check_method and (once := [row for setup in setups for row in setup.rows if not row.turn_seconds]):
        raise Unusable(f"--check-method needs rows that are measured in turns, which {once[0].name} is not.")
    if suffixes := instances(arguments):
        for setup in setups:
            ours = setup.contestants[0]
            setup.contestants = [ours, *(ours + suffix for suffix in suffixes)]
    return setups


def testbed(arguments: argparse.Namespace, paths: dict[str, str], setup: Setup, suffix: str = "") -> Testbed:
    """Returns the testbed for our program and its peers, or for the further instance with this suffix."""
    baseline = (
        tools.find_baseline(set().union(*map(setup.tools_of, setup.rows)), arguments.baseline)
        if suffix == BASELINE
        else {}
    )
    seconds = arguments.seconds * (PROFILE_LENGTH if arguments.profile else 1)
    loads = seconds, arguments.scale, arguments.loadgen_options, dict(arguments.overrides)
    return Testbed(paths | baseline, setup.cpus, *loads, replaced_tools={name: paths[name] for name in baseline})


def measure_setup(
    setup: Setup, arguments: argparse.Namespace, paths: dict[str, str], index: int, run: results.Run
) -> None:
    """Adds the samples of the round with this index to `run`."""
    with rounds.started(setup, index, partial(testbed, arguments, paths, setup)) as entrants:
        for row in setup.rows:
            for name, sample in rounds.alternate(row, entrants, index, arguments.seconds).items():
                run[row.name].samples[name].append(sample)


def prepare(setups: list[Setup], arguments: argparse.Namespace) -> tuple[dict[str, str], results.Run]:
    """Returns the paths of the tools, and a run that has an empty result for each chosen row."""
    chosen = [(setup, row) for setup in setups for row in setup.rows]
    needed = {tool for setup, row in chosen for tool in setup.tools_of(row)}
    if arguments.baseline:
        # A missing program is reported before the build.
        tools.find_baseline(needed, arguments.baseline)
    given = {name: os.path.abspath(str(path)) for name, path in arguments.use}
    paths = tools.find_all(needed - given.keys(), arguments.programs, not arguments.no_install) | given
    foreign = needed & {*tools.PROGRAMS, *tools.LIBRARIES} - {"openssl"}
    versions = {name: tools.version(name, paths[name]) for name in sorted(foreign)}
    facts = provenance(arguments)
    run = {}
    for setup, row in chosen:
        used = {name: version for name, version in versions.items() if name in setup.tools_of(row)}
        samples: dict[str, list[Sample]] = {name: [] for name in setup.contestants}
        title, turns = f"{setup.title}: {row.title}", row.turns(arguments.seconds)
        run[row.name] = results.Result(title, samples, used, objections=[], turns=turns, **facts)
    # These variables would change the default configuration of our programs.
    for name in [name for name in os.environ if name.startswith("RINGWISE_")]:
        del os.environ[name]
    # A silent fallback to epoll would falsify the results.
    os.environ["RINGWISE_IO"] = "uring"
    # The servers' write-ahead logs go into temporary directories and must be on a disk, but /tmp is often in memory.
    tempfile.tempdir = os.environ.get("TMPDIR") or str(tools.WORK)
    os.makedirs(tempfile.tempdir, exist_ok=True)
    return paths, run


def measure_rounds(setups: list[Setup], arguments: argparse.Namespace, path: Path) -> tuple[results.Run, list[str]]:
    """Measures the set-ups, and saves the run in `path` after each round. Returns the run and its failures.

    Each round visits all set-ups, so the measurements of one row are spread over the whole run. If the machine's speed
    drifts during the run, that drift is therefore reflected in the row's confidence interval.
    """
    paths, run = prepare(setups, arguments)
    if arguments.record:
        results.refuse(objections(arguments, arguments.rounds, busy_share()))
    start, shares, failures = time.monotonic(), [], []
    for index in range(arguments.rounds):
        shares.append(busy_share())
        for setup in list(setups):
            names = ", ".join(row.name for row in setup.rows)
            print(
                f"{time.monotonic() - start:4.0f} s, round {index + 1} of {arguments.rounds}: {names}", file=sys.stderr
            )
            try:
                measure_setup(setup, arguments, paths, index, run)
            except FAILURES as error:
                # Drop the set-up's rows entirely, because keeping only the successful rounds would bias the result.
                failures.append(f"FAILED: {error}\nThe run therefore lacks {names}.")
                print(failures[-1], file=sys.stderr)
                setups.remove(setup)
                for row in setup.rows:
                    del run[row.name]
        if not run:
            break
        warnings = objections(arguments, index + 1, statistics.median(shares))
        if failures:
            warnings.append("some of its rows failed")
        for result in run.values():
            result.objections = warnings
        results.save(run, path)
    return run, failures


def doubts(run: results.Run) -> list[str]:
    found = next(iter(run.values())).objections
    return [f"Do not quote this run: {objection}." for objection in found if objection != WITHOUT_PEERS]


def report(arguments: argparse.Namespace, run: results.Run) -> tuple[str, bool]:
    """Returns the tables of a run, and whether all of its verdicts hold."""
    if arguments.baseline:
        return verdicts.against_baseline(run)
    if arguments.check_method:
        return verdicts.of_method(run)
    return "\n".join(map(results.aligned, results.tables(run, has_titles=False))), True


def measure(arguments: argparse.Namespace) -> int:
    """Measures the chosen rows, saves and prints the run, and returns the exit status."""
    path = arguments.save or REPORTS / time.strftime("%Y%m%d-%H%M%S.json", time.gmtime())
    run, failures = measure_rounds(select(arguments, arguments.peers), arguments, path)
    if not run:
        return 1
    tables, holds = report(arguments, run)
    sections = tables, results.invalid_measurements(run), results.provenance(run)
    print(*filter(None, sections), f"Saved in {path}.", sep="\n")
    if not arguments.record and not instances(arguments) and not doubts(run):
        published = os.path.relpath(ROOT / results.file_of(next(iter(run))))
        print(f"To compare it with the published run, use --compare {published} {path}")
    for message in [*doubts(run), *failures]:
        print(message)
    if arguments.record and not failures:
        pages.record(run, ROOT)
    return 1 if failures else 0 if holds else 3


def profile(arguments: argparse.Namespace) -> int:
    setups = [
        dataclasses.replace(setup, rows=chosen, contestants=setup.contestants[:1], tools=f"{setup.tools} perf")
        for setup in select(arguments, [])
        if (chosen := [row for row in setup.rows if row.has_profile])
    ]
    if not setups:
        raise Unusable("The chosen rows have no profile, because they do not measure the cost of requests.")
    paths, run = prepare(setups, arguments)
    if arguments.record:
        results.refuse(objections(arguments, arguments.rounds, busy_share()))
    REPORTS.mkdir(parents=True, exist_ok=True)
    found, facts = {}, provenance(arguments)
    for setup in setups:
        with testbed(arguments, paths, setup) as bed:
            server = bed.call(setup.start, setup.contestants[0])
            for row in setup.rows:
                stacks, result = profiles.sample(bed, server, row), run[row.name]
                (REPORTS / f"{row.name}.folded").write_text(flame.fold(stacks))
                (REPORTS / f"flame-{row.name}.svg").write_text(flame.draw(f"{result.program}, {result.title}", stacks))
                fields: dict[str, Any] = {**profiles.summarize(stacks), **facts}
                found[row.name] = results.Profile(**fields, versions=result.versions)
                print(f"{row.name}: {found[row.name]}", flush=True)
    print(f"The flame graphs are in {REPORTS}.")
    if arguments.record:
        pages.record_profiles(found, REPORTS, ROOT)
    return 0


def main(words: list[str]) -> int:
    arguments = parse_arguments(words)
    if arguments.list:
        missing = set(rows.PUBLISHED) - set(pages.recorded_rows(ROOT))
        for setup in rows.select(patterns(arguments), arguments.peers, Tier.SPECIAL):
            for row in setup.rows:
                tier = f" ({row.tier.name.lower()})" if row.tier else ""
                print(f"{row.name:38}{setup.title}: {row.title}{tier}{' (not recorded yet)' * (row.name in missing)}")
    elif arguments.compare:
        return 0 if results.compare(*map(results.load, arguments.compare)) else 3
    elif arguments.renew:
        pages.renew(ROOT)
    elif isinstance(arguments.record, Path):
        pages.record(results.load(arguments.record), ROOT)
    elif arguments.profile:
        return profile(arguments)
    else:
        return measure(arguments)
    return 0


def exit_with(command: Callable[[list[str]], int]) -> None:
    """Calls `command` with the command line, and turns its result or its error into the exit status."""
    # Without a handler, SIGTERM would end the script at once and leave the servers running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(command(sys.argv[1:]))
    except (Unusable, *FAILURES) as problem:
        print(problem, file=sys.stderr)
        sys.exit(2 if isinstance(problem, Unusable) else 1)
    except KeyboardInterrupt:
        sys.exit("Interrupted. The completed rounds have been saved.")


if __name__ == "__main__":
    exit_with(main)
