"""Implements scripts/peers, scripts/balancer and scripts/flamegraph, which select rows of scripts/bench.

An option of these commands becomes a `--with` of the same name. If its value is a list, the rows run once for each
element.
"""

import argparse
import contextlib
import dataclasses
import io
import itertools
import shlex
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from support.programs import ROOT

from benchmarks import chart, main, results
from benchmarks.tools import Unusable


@dataclasses.dataclass
class Shortcut:
    about: str
    rows: str
    # Each option of the rows, with its default. None stands for the rows' own default.
    options: dict[str, str | None]
    # For each option that names a program, the tool that it replaces.
    programs: dict[str, str]
    rounds: int = 3
    seconds: float = 2


DHT = {"program": "dht"}
PEERS = {
    "http": Shortcut("1 kB responses on one core, against nginx", "library-page", {"connections": "50,1000,10000"},
                     {"stand": "stand"}),
    "jobs": Shortcut("durable submissions against beanstalkd and etcd, or an experiment on the scheduler",
                     "scheduler-submit", {"connections": "1,50,500", "times": None, "count": None},
                     {"scheduler": "scheduler"}),
    "low-rate": Shortcut("latency and CPU cost at low request rates, and when idle",
                         "dht-low-rate,balancer-low-rate,library-low-rate,dht-idle-empty,balancer-idle",
                         {"rates": "1,10,100,1000", "clients": "1,10,100"}, {}),
    "dht-eviction": Shortcut("hit ratio and resident memory with a limit of 64 MiB", "dht-eviction",
                             dict.fromkeys(["max-memory", "value-size", "requests"]), DHT),
    "dht-cores": Shortcut("the same offered rate on one core and on all cores", "dht-sharding-cost",
                          dict.fromkeys(["rate", "connections"]), DHT, rounds=5),
    "dht-hops": Shortcut("the cost of requests that cross cores, and of requests that do not", "dht-hops",
                         {"connections": None}, DHT),
}  # fmt: skip
BALANCER = {
    "spread": Shortcut("the shares of 10,000 concurrent requests, with each ring", "balancer-spread",
                       {"replicas": "2,3,4,5,6", "requests": None}, {"program": "balancer"}, rounds=1),
    "kills": Shortcut("recovery from 100 killed replicas at 5,000 requests per second", "balancer-kills",
                      dict.fromkeys(["times", "rate", "connections", "replicas"]), {"program": "balancer"}, rounds=5),
}  # fmt: skip
# The options whose parameter has another name.
PARAMETERS = {"rates": "rate", "clients": "connections", "pipeline": "depth"}
# For each row of `low-rate`, the services that it stands for. `--only` matches their names and the row's.
LOW_RATE_SERVICES = {
    "dht-low-rate": "redis-server; dht, key of the same core; dht, key of another core",
    "balancer-low-rate": "haproxy; nginx as a proxy; balancer, its own replicas",
    "library-low-rate": "nginx, a file; faas; scheduler; waves",
}
# These rows have no options, so they run only once.
IDLE_ROWS = ("dht-idle-empty", "balancer-idle")
# These options are accepted with a warning, but have no effect on the rows.
IGNORED = {"dht-hops": ["--requests", "--latency-requests"], "spread": ["--drawn"]}
MOVED = {
    name: name.replace("durable", "log,dht-sync") for name in ["dht", "dht-memory", "dht-durable", "balancer", "faas"]
}
# For each chart of `spread`: its file, its title, and the beginning of the names of its figures.
SPREAD_CHARTS = [
    ("shares.svg", "The share of each replica", "share of replica"),
    ("deviation.svg", "The standard deviation of the requests per replica", "standard deviation"),
]
MIXES = {"get": [], "set": ["--mix", "set=1"], "mix": ["--mix", "get=9,set=1", "--key-choice", "zipfian"]}


def warn(message: str) -> None:
    print(message, file=sys.stderr)


def ignored(option: str) -> Callable[[str], None]:
    return lambda _: warn(f"The option {option} no longer has an effect.")


def add_common_options(parser: argparse.ArgumentParser) -> None:
    """Adds the options that may come before or after the subcommand."""
    add = parser.add_mutually_exclusive_group().add_argument
    add("--save", type=Path, metavar="DIR", default=argparse.SUPPRESS, help="save README.md and the results in DIR")
    add("--record", action="store_true", default=argparse.SUPPRESS, help="publish the run, as scripts/bench does")
    for option in "--program", "--loadgen":
        parser.add_argument(option, metavar="FILE", default=argparse.SUPPRESS, help="use this instead of a build")


def parse(command: str, shortcuts: dict[str, Shortcut], words: list[str]) -> dict[str, Any]:
    parser = argparse.ArgumentParser(f"scripts/{command}", description="Runs rows of scripts/bench.")
    add_common_options(parser)
    subcommands = parser.add_subparsers(dest="name", required=True)
    for name, shortcut in shortcuts.items():
        subcommand = subcommands.add_parser(name, help=shortcut.about, description=f"Runs the rows {shortcut.rows}.")
        add_common_options(subcommand)
        add = subcommand.add_argument
        add("--rounds", type=int, help=f"default: {shortcut.rounds}")
        add(
            "--seconds", type=float, default=shortcut.seconds, help="the length of a measurement (default: %(default)s)"
        )
        add("--quick", action="store_true", help="run one round")
        for option, default in shortcut.options.items():
            add(f"--{option}", dest=option, metavar="N,...", help=default and f"default: {default}")
        for option in shortcut.programs.keys() - {"program"}:
            add(f"--{option}", metavar="FILE", help="use this instead of a build")
        for option in IGNORED.get(name, []):
            add(option, type=ignored(option), help=argparse.SUPPRESS)
        if name == "jobs":
            add("experiment", nargs="?", choices=["submits", "workers", "leaders", "alone", "many", "burst"])
        elif name == "low-rate":
            add("--only", metavar="WORD,...", help="measure only the rows whose names contain one of these words")
            add("--bin-dir", metavar="DIR", help="use the programs in this directory instead of a build")
        elif name == "kills":
            add("--how", choices=["kill", "hang"], help="how a replica fails")
            add("balancer_options", nargs="*", metavar="-- OPTION", help="further options for the balancer")
    return vars(parser.parse_args(["--help"] if words == ["help"] else words))


def common_words(arguments: dict[str, Any], programs: dict[str, str]) -> list[str]:
    """Returns the options of scripts/bench for --record and for the programs. loadgen may lie next to a program."""
    paths = {tool: Path(arguments[option]) for option, tool in programs.items() if arguments.get(option)}
    siblings = [path.with_name("loadgen") for path in paths.values() if path.with_name("loadgen").exists()]
    if loadgen := arguments.get("loadgen") or next(iter(siblings), None):
        paths["loadgen"] = loadgen
    words = [f"--use={tool}={path}" for tool, path in paths.items()]
    if arguments.get("bin_dir"):
        words.append(f"--programs={arguments['bin_dir']}")
    return words + ["--record"] * arguments.get("record", False)


def override(option: str, value: object) -> str:
    return f"--with={PARAMETERS.get(option, option.replace('-', '_'))}={value}"


def plan(shortcut: Shortcut, arguments: dict[str, Any]) -> list[tuple[list[str], list[str]]]:
    """Returns the runs of scripts/bench. Each has its `--with` options, and its other options."""
    rows, defaults = shortcut.rows, shortcut.options
    if arguments.get("record") and any(defaults.values()):
        warn("Only unchanged rows can be recorded, so --record measures one point instead of the default lists.")
        defaults = {}
    if arguments.get("experiment") not in (None, "submits"):
        rows, defaults = f"scheduler-{arguments['experiment']}", {}
    if arguments.get("how") == "hang":
        rows = "balancer-hangs"
    if only := arguments.get("only"):
        names = {row: f"{row}; {LOW_RATE_SERVICES.get(row, '')}" for row in rows.split(",")}
        rows = ",".join(row for row in names if any(word in names[row] for word in only.split(","))) or only
    is_once = arguments["quick"] or arguments.get("times") or arguments.get("experiment") == "many"
    rounds = arguments["rounds"] or (1 if is_once else shortcut.rounds)
    if arguments.get("record"):
        rounds = max(rounds, results.RECORDED_ROUNDS_MIN)
    words = [f"--rounds={rounds}", f"--seconds={arguments['seconds']}"]
    words += common_words(arguments, shortcut.programs)
    if arguments.get("balancer_options"):
        words.append(override("balancer-options", shlex.join(arguments["balancer_options"])))
    lists = {option: arguments[option] or defaults.get(option) for option in shortcut.options}
    choices = [[override(option, value) for value in text.split(",")] for option, text in lists.items() if text]
    idle = [row for row in rows.split(",") if row in IDLE_ROWS]
    loaded = [row for row in rows.split(",") if row not in IDLE_ROWS]
    runs = [(list(overrides), loaded) for overrides in itertools.product(*choices)] + [([], idle)]
    return [(overrides, [f"--only={','.join(names)}", *words]) for overrides, names in runs if names]


def run_and_capture(words: list[str]) -> tuple[int, str]:
    """Runs scripts/bench, and returns its status and its report as a Markdown code block. The report is also printed."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = main.main(words)
    print(output.getvalue(), flush=True)
    return status, f"```text\n{output.getvalue()}```\n"


def run_shortcut(command: str, shortcuts: dict[str, Shortcut], words: list[str]) -> int:
    arguments = parse(command, shortcuts, words)
    folder = arguments.get("save") or ROOT / "report" / command / arguments["name"]
    merged: results.Run = {}
    path, page = folder / "result.json", f"# scripts/{command} {arguments['name']}\n"
    for overrides, options in plan(shortcuts[arguments["name"]], arguments):
        status, report = run_and_capture([*options, *overrides, f"--save={path}"])
        if status:
            return status
        labels = [word.removeprefix("--with=") for word in overrides]
        merged |= {" ".join([name, *labels]): result for name, result in results.load(path).items()}
        results.save(merged, path)
        page += f"\n{report}"
        (folder / "README.md").write_text(page)
    if arguments["name"] == "spread":
        draw_spread(merged, folder)
    return 0


def draw_spread(run: results.Run, folder: Path) -> None:
    """Draws the first round of each row as shares.svg and deviation.svg."""
    samples = {name.removeprefix("balancer-spread-"): result.samples["balancer"][0] for name, result in run.items()}
    for file, title, prefix in SPREAD_CHARTS:
        groups = {
            name: [value for key, value in sample.items() if key.startswith(prefix)] for name, sample in samples.items()
        }
        (folder / file).write_text(chart.bars(title, groups))


def peers(words: list[str]) -> int:
    name = words[0] if words else ""
    if name in MOVED:
        raise Unusable(f"This benchmark has moved. Run: scripts/bench --only {MOVED[name]}")
    return run_shortcut("peers", PEERS, words)


def flamegraph(words: list[str]) -> int:
    about = "Profiles dht on one core with `scripts/bench --profile`. Writes flame.svg to report/flamegraph."
    parser = argparse.ArgumentParser("scripts/flamegraph", description=about)
    add_common_options(parser)
    add = parser.add_argument
    add("system", choices=["dht"])
    add("--connections", type=int, help="default: 50")
    add("--pipeline", type=int, help="the requests in flight on each connection (default: 16)")
    add("--seconds", type=float, default=5, help="how long to sample (default: %(default)s)")
    add("--what", choices=MIXES, default="get", help="the operation; mix is nine reads per write, with zipfian keys")
    add("--large", action="store_const", const=1000, dest="value-size", help="use values of 1,000 bytes instead of 32")
    add("--by", default="loadgen", help="the client: loadgen, or redis-benchmark for GETs by valkey-benchmark")
    add("--bare", type=ignored("--bare"), help=argparse.SUPPRESS)
    arguments = vars(parser.parse_args(words))
    is_checked = arguments["by"] == "redis-benchmark" and arguments["what"] == "get" and not arguments["value-size"]
    if arguments["by"] != "loadgen" and not is_checked:
        warn(f"The client {arguments['by']} is not supported for this load, so loadgen generates it.")
    row = "dht-core-get16" + "-check" * is_checked
    options = [f"--only={row}", "--profile", f"--seconds={arguments['seconds'] / main.PROFILE_LENGTH}"]
    options += [
        override(name, arguments[name]) for name in ("connections", "pipeline", "value-size") if arguments[name]
    ]
    mix = MIXES[arguments["what"]]
    status, report = run_and_capture([*options, *common_words(arguments, DHT), *(["--", *mix] if mix else [])])
    folder = arguments.get("save") or ROOT / "report/flamegraph"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "README.md").write_text(f"# Where dht spends its CPU time\n\n{report}")
    shutil.copy(main.REPORTS / f"flame-{row}.svg", folder / "flame.svg")
    shutil.copy(main.REPORTS / f"{row}.folded", folder / "stacks.folded")
    print(f"Saved in {folder}.")
    return status


COMMANDS = {
    "peers": peers,
    "balancer": lambda words: run_shortcut("balancer", BALANCER, words),
    "flamegraph": flamegraph,
}

if __name__ == "__main__":
    main.exit_with(lambda words: COMMANDS[words[0]](words[1:]))
