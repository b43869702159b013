"""Compares the rate of `map` and the latency of a lone task, both through the Python client.

    python _faas_compare.py PROGRAM celery                   faas and Celery on the same Redis; needs `celery`
    python _faas_compare.py PROGRAM build OTHER OTHER_TREE   two builds with the log, each with the client of its tree

The contestants alternate, and each round starts them afresh with two slots. The figures are medians of the rounds.
"""

import argparse
import functools
import statistics
from pathlib import Path

from _faas_measure import Service, batch, singly, warm
from _faas_peers import measure
from _faas_record import ROOT, keep, load
from _redis_server import Redis
from _resp import Wire

SLOTS = 2
# Celery gets fewer tasks, so that its rounds do not dominate the run time.
CELERY_TASKS_MAX = 2000


def measure_faas(program, tree, store, options):
    with Service(program, "local", SLOTS, store) as faas:
        function = warm(faas, SLOTS)
        source = Path(tree, "systems/faas/client/src").resolve(strict=True)
        rate, lone = measure("ringwise", {"faas": faas.base}, options.count, options.lone, PYTHONPATH=str(source))
        row = {"tasks/s": rate, "lone task, ms": lone}
        if store == "log":
            row["REST batches, tasks/s"], _ = batch(faas, function, options.count)
            row["REST one by one, tasks/s"], _ = singly(faas, function, options.count)
        return row


def measure_celery(url, options):
    # The worker prefetches 64 tasks for each slot, as in _faas_measure.py.
    count = min(options.count, CELERY_TASKS_MAX)
    rate, lone = measure("Celery", {"redis": url}, count, options.lone, ["--prefetch-multiplier", "64"])
    return {"tasks/s": rate, "lone task, ms": lone}


def alternate(contestants, rounds, reset=lambda: None):
    """Returns a row of medians for each of the two contestants, and a row of their ratios."""
    runs = {name: [] for name in contestants}
    for turn in range(rounds):
        for name in reversed(runs) if turn % 2 else runs:
            reset()
            runs[name].append(contestants[name]())
            show(f"round {turn + 1}, {name}", runs[name][-1])
    rows = {name: {key: statistics.median(run[key] for run in each) for key in each[0]} for name, each in runs.items()}
    first, second = rows.values()
    return {**rows, "ratio": {key: first[key] / second[key] for key in first}}


def show(name, row):
    print(f"{name}: " + "; ".join(f"{key} {value:,.2f}" for key, value in row.items()), flush=True)


def compare(options):
    ours = functools.partial(measure_faas, options.program, ROOT, options=options)
    if options.against == "build":
        other = functools.partial(measure_faas, *options.other, "log", options)
        return alternate({"this build": lambda: ours("log"), "other build": other}, options.rounds)
    with Redis() as redis, Wire(redis.resp) as wire:
        url = "redis://{}:{}/0".format(*redis.resp)
        contestants = {"faas": lambda: ours(url), "Celery": lambda: measure_celery(url, options)}
        return alternate(contestants, options.rounds, lambda: wire.ask("FLUSHALL"))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("against", choices=["celery", "build"])
    parser.add_argument("other", nargs="*")
    parser.add_argument("--count", type=int, default=20_000, help="tasks in each map, a multiple of 1000")
    parser.add_argument("--lone", type=int, default=300, help="lone tasks in each round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--save", help="directory for README.md and result.json")
    options = parser.parse_args()
    if options.count % 1000 or len(options.other) != (2 if options.against == "build" else 0):
        parser.error("--count must be a multiple of 1000, and `build` takes a program and its source tree")
    load_before = load()
    rows = compare(options)
    for name, row in rows.items():
        show(name, row)
    if options.save:
        table = [{"system": name, **row} for name, row in rows.items()]
        keep(options.save, f"beside-{options.against}", table, load_before)


if __name__ == "__main__":
    main()
