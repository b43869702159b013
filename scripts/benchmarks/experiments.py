"""The experiments of docs/experiments.md that scripts/experiment runs."""

import dataclasses
from functools import partial

from benchmarks import chart, results
from benchmarks.ratios import MILLISECONDS, PER_CPU_SECOND, PER_SECOND, Sample
from benchmarks.setups import Setup
from benchmarks.sweeps import Panel, RoundsPanel, by_contestant, by_ratio, by_round, by_row, sweep


@dataclasses.dataclass
class SweptRows:
    """An experiment: the rows to measure, and how to draw them."""

    question: str
    x_label: str
    setups: list[Setup]
    panels: list[Panel]
    rounds: int = 3
    seconds: float = 0.3
    # This is false if another page is the home of the figures.
    has_published_tables: bool = True

    def picture(self, run: results.Run) -> str:
        return chart.picture(self.question, [panel.chart(run, self.x_label) for panel in self.panels])

    def tables(self, run: results.Run) -> list[str]:
        return [panel.table(run, self.x_label) for panel in self.panels]


def imbalance(sample: Sample) -> float:
    """Returns by how many per cent the requests of the busiest replica exceed the average of all replicas."""
    shares = [float(value) for unit, value in sample.items() if unit.startswith("share of replica")]
    return 100 * (max(shares) * len(shares) - 1)


DOUBLINGS = (1, 2, 4, 8, 16)
KILLS = 15
# Each of these maps the names of rows, without their common prefix, to the names of their curves.
READS = {"ping": "PING", "get": "GET", "mget": "MGET of 20 keys"}
WRITES = {"set16": "SET, pipelines of 16, in memory", "log-set16": "SET, pipelines of 16, with a log"}
SLOT_RINGS = {
    "slots512-pair0": "simple quadratic hash",
    "slots512-pair1": "quadratic hash with primes",
    "slots512-pair2": "SHA-256",
    "bounded-slots512": "simple quadratic hash, with bounded loads",
}
EVEN_RINGS = {"rendezvous": "rendezvous", "maglev": "Maglev", "bounded-rendezvous": "rendezvous, with bounded loads"}

EXPERIMENTS = {
    "cores": SweptRows(
        "How much faster can dht become on more cores, at most?", "cores",
        [setup for row, curve in (READS | WRITES).items()
         for setup in sweep(f"dht-bound-{row}", curve, "threads", DOUBLINGS, ["dht", "dht on one core"])],
        [Panel(f"Bound on the speed-up of {title}", partial(by_ratio, names=rows.values()), PER_CPU_SECOND)
         for title, rows in {"reads": READS, "writes": WRITES}.items()],
        has_published_tables=False,
    ),
    "second-cpu": SweptRows(
        "Does a second CPU really make dht faster?", "connections",
        sweep("dht-everyday-spread-sort", "SORT", "connections", (1, 4, 16, 32)),
        [Panel(f"SORTs of 3,000 elements {unit}", partial(by_contestant, name="SORT"), unit)
         for unit in (PER_SECOND, PER_CPU_SECOND)],
        seconds=2,
    ),
    "latency": SweptRows(
        "What is the latency with 10,000 connections on one core?", "requests per second",
        sweep("dht-paced-10000", "latency", "rate", range(10_000, 60_001, 10_000), ["dht", "Valkey"]),
        [Panel(f"{title} in ms", partial(by_contestant, name="latency"), unit, is_log=True)
         for title, unit in {"Median latency": MILLISECONDS, "p99 latency": "p99, ms"}.items()],
        seconds=0.25,
    ),
    "hashing": SweptRows(
        "By how much does the busiest replica exceed its fair share of 10,000 requests?", "replicas",
        [setup for row, curve in (SLOT_RINGS | EVEN_RINGS).items()
         for setup in sweep(f"balancer-spread-{row}", curve, "replicas", range(2, 7))],
        [Panel("Excess in %, on a ring of 512 slots", partial(by_row, names=SLOT_RINGS.values()), imbalance, True),
         Panel("Excess in %, with rendezvous or Maglev", partial(by_row, names=EVEN_RINGS.values()), imbalance)],
    ),
    "kills": SweptRows(
        "How soon does the balancer replace a killed replica?", "number of the kill",
        sweep("balancer-kills", "three replicas at 5,000 requests per second", "times", [1]),
        [RoundsPanel("Until the replacement responds, in ms", by_round, "until the replacement responds, maximum ms"),
         RoundsPanel("p99 latency of all requests, in ms", by_round, "latency, p99 ms")],
        rounds=KILLS,
    ),
    "workers": SweptRows(
        "How many tasks per second do more workers of faas run?", "workers",
        [*sweep("faas-modes", "sleeping", "workers", DOUBLINGS),
         *sweep("faas-modes", "empty", "workers", DOUBLINGS, milliseconds=0)],
        [Panel("Tasks per second, if each sleeps for 10 ms", partial(by_contestant, name="sleeping"), PER_SECOND),
         Panel("Tasks per second, if each does nothing", partial(by_contestant, name="empty"), PER_SECOND)],
        seconds=0.1,
    ),
    "election": SweptRows(
        "How soon does the scheduler recover when a node dies?", "number of the kill",
        [*sweep("scheduler-leaders", "the leader is killed", "times", [1]),
         *sweep("scheduler-workers", "a worker is killed", "times", [1])],
        [RoundsPanel(f"{title}, in ms", partial(by_round, names=[curve]), "recovery, maximum ms")
         for title, curve in {"Until another node accepts a job": "the leader is killed",
                              "Until the worker's job runs elsewhere": "a worker is killed"}.items()],
        rounds=KILLS,
    ),
    "waves": SweptRows(
        "How many messages do Echo and Finn send?", "units in a grid",
        [setup for name in ("Echo", "Finn") for setup in sweep(f"waves-{name}", name, "units", (4, 9, 16, 25, 36, 49))],
        [Panel("Messages per wave", by_row, "messages", is_log=True), Panel("Messages per link", by_row, "messages per link")],
    ),
}  # fmt: skip
