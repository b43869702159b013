"""Implements scripts/experiment, which measures an experiment of docs/experiments.md and draws its picture."""

import argparse
import shlex
from pathlib import Path

from support.programs import ROOT

from benchmarks import main, pages, results
from benchmarks.experiments import EXPERIMENTS
from benchmarks.tools import Unusable

RECORDED = ROOT / "bench-results/experiments"
REPORTS = ROOT / "report/experiments"
USAGE = "scripts/experiment NAME [--programs DIR] [--rounds N] [--save FILE.json] [--record [--commit ID]]"
ABOUT = """Measures an experiment of docs/experiments.md. Saves its samples and its picture in report/experiments, or with
--record in bench-results/experiments. `scripts/bench --help` describes the options."""
# The options of scripts/bench that select rows or another action.
REFUSED = ("only", "all", "published", "peers", "profile", "list", "compare", "renew", "baseline", "check_method")


def parse(words: list[str]) -> tuple[str, argparse.Namespace]:
    """Returns the name of the experiment, and the options of scripts/bench that measure it."""
    names = "\n".join(f"  {name:12}{experiment.question}" for name, experiment in EXPERIMENTS.items())
    parser = argparse.ArgumentParser(
        "scripts/experiment", USAGE, ABOUT, f"experiments:\n{names}", formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("name", choices=EXPERIMENTS, metavar="NAME", help="one of the experiments below")
    name = parser.parse_args(["--help"] if "--help" in words else words[:1]).name
    experiment = EXPERIMENTS[name]
    arguments = main.parse_arguments([f"--rounds={experiment.rounds}", f"--seconds={experiment.seconds}", *words[1:]])
    arguments.rounds_min = results.ROUNDS_MIN
    if refused := [option for option in REFUSED if getattr(arguments, option)]:
        raise Unusable(f"--{refused[0].replace('_', '-')} applies only to scripts/bench.")
    if arguments.overrides:
        raise Unusable("--with applies only to scripts/bench.")
    if isinstance(arguments.record, Path):
        raise Unusable("An experiment's --record takes no file.")
    return name, arguments


def save(name: str, run: results.Run, path: Path) -> None:
    results.save(run, path)
    path.with_suffix(".svg").write_text(EXPERIMENTS[name].picture(run))
    print(f"The samples are in {path}, and the picture is {path.with_suffix('.svg')}.")


def run_experiment(words: list[str]) -> int:
    name, arguments = parse(words)
    path = arguments.save or REPORTS / f"{name}.json"
    run, failures = main.measure_rounds(list(EXPERIMENTS[name].setups), arguments, path)
    if failures:
        return 1
    for result in run.values():
        result.command = shlex.join(["scripts/experiment", name, *shlex.split(result.command)[1:]])
    tables = map(results.aligned, EXPERIMENTS[name].tables(run))
    report = *tables, results.invalid_measurements(run), results.provenance(run)
    print(*filter(None, report), *main.doubts(run), sep="\n")
    save(name, run, path)
    if arguments.record:
        results.refuse([objection for result in run.values() for objection in result.objections])
        save(name, run, RECORDED / f"{name}.json")
        pages.renew(ROOT)
    return 0


if __name__ == "__main__":
    main.exit_with(run_experiment)
