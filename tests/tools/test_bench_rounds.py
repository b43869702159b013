"""Checks the rounds and turns of scripts/bench on a simulated machine, and its comparisons of a program with itself."""

import itertools
import math
import random
import subprocess
import sys
from unittest import mock

import pytest
from benchmarks import loads, main, pages, ratios, results, rounds, rows, slowdown, testbed, verdicts
from benchmarks.ratios import INVALID, MILLISECONDS, PER_CPU_SECOND, PER_TOTAL_CPU_SECOND
from benchmarks.rows import runtime
from benchmarks.setups import Row, Setup, Undivided
from benchmarks.tools import Unusable
from support.programs import PROGRAMS, ROOT
from support.waiting import until

RUNS = 200


class Machine:
    """A machine whose speed wanders by a third within minutes. Each process and each turn adds its own noise."""

    def __init__(self, seed, process_noise=0.02, turn_noise=0.05):
        self.rng, self.process_noise, self.turn_noise = random.Random(seed), process_noise, turn_noise
        self.level = 0

    def load(self, _bed, speed):
        self.level = 0.995 * self.level + self.rng.gauss(0, 0.03)
        return {PER_CPU_SECOND: speed * math.exp(self.level + self.rng.gauss(0, self.turn_noise))}

    def run(self, speeds, count=main.ROUNDS):
        bed, samples = Bed(), {name: [] for name in speeds}
        for index in range(count):
            processes = {name: speed * self.rng.lognormvariate(0, self.process_noise) for name, speed in speeds.items()}
            entrants = {name: rounds.Entrant(bed, speed) for name, speed in processes.items()}
            for name, sample in rounds.alternate(Row("get", "GET", self.load), entrants, index, main.SECONDS).items():
                samples[name].append(sample)
        return {"get": results.Result("GET", samples, {}, "", "", "", "", [])}


class Bed:
    def call(self, load, server):
        return load(self, server)


@pytest.fixture
def simulated(monkeypatch):
    """Lets any object stand for a server."""
    monkeypatch.setattr(rounds, "undisturbed", lambda load, _others: load())


def passes_baseline(seed, speed, count=main.ROUNDS):
    return verdicts.against_baseline(Machine(seed).run({"dht": speed, "dht (baseline)": 1}, count))[1]


def test_baseline_passes_an_unchanged_build_and_refuses_a_loss_of_5_percent(simulated):
    assert sum(passes_baseline(seed, 1) for seed in range(RUNS)) >= 0.9 * RUNS
    assert sum(passes_baseline(seed, 0.95) for seed in range(RUNS)) <= 0.05 * RUNS


def test_verdict_needs_five_restarts(simulated):
    assert [passes_baseline(1, 2, count) for count in (1, 4, 5)] == [False, False, True]


def test_interval_covers_the_true_ratio_although_processes_differ_more_than_turns(simulated):
    runs = [Machine(seed, process_noise=0.1, turn_noise=0.01).run({"a": 1, "b": 1}, 5) for seed in range(RUNS)]
    found = [run["get"].figures[PER_CPU_SECOND] for run in runs]
    assert sum(figure.low <= 1 <= figure.high for figure in found) >= 0.92 * RUNS


@pytest.mark.parametrize(
    ("slowed", "process_noise", "holds"), [(0.9, 0.01, True), (1, 0.01, False), (0.8, 0.01, False), (0.9, 0.2, False)]
)
def test_check_of_the_method_needs_correct_and_narrow_intervals(simulated, slowed, process_noise, holds):
    run = Machine(1, process_noise).run({"dht": 1, "dht (copy)": 1, "dht (slowed)": slowed})
    assert verdicts.of_method(run)[1] == holds


@pytest.mark.parametrize(
    ("low", "high", "expected"), [(0.95, 0.99, "holds"), (0.94, 1.2, "undecided"), (0.9, 0.95, "fails")]
)
def test_verdict_depends_on_the_whole_interval(low, high, expected):
    assert verdicts.verdict(ratios.Figure(1, "", 1, 1, low, high, 0, [1] * 5), 1 - verdicts.TOLERANCE) == expected


@pytest.mark.parametrize("count", [2, 3, 6])
def test_steady_drift_cancels_within_a_round(simulated, count):
    clock = itertools.count()
    row = Row("get", "GET", lambda _bed, _server: {PER_CPU_SECOND: 1.05 ** next(clock)})
    samples = rounds.alternate(row, {str(n): rounds.Entrant(Bed(), n) for n in range(count)}, 0, main.SECONDS)
    assert len({round(math.log(sample[PER_CPU_SECOND]), 6) for sample in samples.values()}) == 1


def test_each_server_comes_first_in_some_round():
    assert [rounds.order(list("abc"), index, 0)[0] for index in range(3)] == list("abc")


@pytest.mark.parametrize(("kind", "count"), [(Row, 10), (Undivided, 1)])
def test_turns_divide_the_seconds_and_have_their_own_seeds(simulated, kind, count):
    calls = {"a": [], "b": []}
    row = kind("get", "GET", lambda bed, name: calls[name].append((bed.seconds, bed.seed)) or {})
    for index in range(2):
        rounds.alternate(row, {name: rounds.Entrant(Bed(), name) for name in calls}, index, 1)
    assert calls["a"] == calls["b"] == [(1 / count, seed + 1) for seed in range(2 * count)]


def test_a_turn_without_a_reply_is_lengthened_and_makes_only_its_own_sample_invalid(simulated):
    lengths = []

    def load(bed, name):
        lengths.append(bed.seconds)
        return loads.rates(0 if name == "stalled" and bed.seconds < 4 else 8, bed.seconds, 1)

    bed = Bed()
    entrants = {name: rounds.Entrant(bed, name) for name in ("stalled", "healthy")}
    samples = rounds.alternate(Undivided("get", "GET", load), entrants, 0, 1)
    assert lengths == [1, 2, 4, 1]
    assert samples["stalled"][INVALID] == "no request was answered in a turn of 2 s"
    assert INVALID not in samples["healthy"]


def test_a_server_that_never_replies_fails_its_row(simulated):
    row = Row("get", "GET", lambda bed, _server: loads.rates(0, bed.seconds, 1))
    with pytest.raises(AssertionError, match="get on dead: no request was answered"):
        rounds.alternate(row, {"dead": rounds.Entrant(Bed(), None)}, 0, 1)


def test_turns_are_combined_by_unit_and_keep_their_invalidity():
    turns = [{PER_CPU_SECOND: rate, MILLISECONDS: ms} for rate, ms in [(1, 0), (1, 2), (8, 900)]]
    turns[1][INVALID] = "stalled"
    expected = {PER_CPU_SECOND: pytest.approx(2), MILLISECONDS: 2, INVALID: "stalled (1 of 3 turns)"}
    assert ratios.combined(turns) == expected


def test_rows_that_use_up_their_servers_have_one_turn():
    for name in "dht-memory", "dht-restart", "dht-hit-ratio", "dht-failover", "dht-migration", "dht-element-set-10":
        assert rows.ROWS[name].turns(main.SECONDS) == 1


def test_bulk_sample_counts_the_client_and_the_origin():
    with testbed.Testbed({}, testbed.CPUS, 1) as bed:
        client, origin = (bed.spawn(["cat"], bed.cpus, stdin=subprocess.PIPE) for _ in range(2))
        server = testbed.Server([], 0, client=client, origin=testbed.Server([origin], 0))
        readings = {client.pid: iter([1, 3]), origin.pid: iter([1, 4])}
        exited = [mock.Mock(ru_utime=seconds, ru_stime=seconds) for seconds in (1, 3)]
        with (
            mock.patch("benchmarks.testbed.cpu_seconds", lambda pid: next(readings[pid])),
            mock.patch("resource.getrusage", side_effect=exited),
        ):
            sample = loads.rates(100, 1, 1, testbed.ClientTimer(bed, server))
    assert (sample[PER_CPU_SECOND], sample[PER_TOTAL_CPU_SECOND]) == (100, 10)


def test_companion_of_a_slowed_server_takes_its_share():
    with testbed.Testbed({}, testbed.CPUS[:1], 1) as bed:
        server = testbed.Server([bed.spawn([sys.executable, "-c", "while True: pass"], bed.cpus)], 0)
        slowdown.attach(bed, server)
        busy, companion = (testbed.CpuTimer(testbed.Server([process], 0)) for process in server.processes)
        until(lambda: busy.seconds() > 0.3, "the server to use CPU time")
        until(lambda: abs(companion.seconds() / (companion.seconds() + busy.seconds()) - 0.1) < 0.005, "a tenth")


def test_baseline_replaces_the_servers_but_not_the_clients(tmp_path):
    for name in "dht", "loadgen", "runtime_bench":
        (tmp_path / name).touch(0o755)
    paths = {"dht": "new/dht", "loadgen": "new/loadgen", "runtime_bench": "new"}

    def start(bed, name):
        return name, bed.tools, runtime.client_program(bed)

    setup = Setup("", ["dht", "dht (baseline)"], start, [Row("get", "GET", dict)], tools="runtime_bench")
    arguments = main.parse_arguments([f"--baseline={tmp_path}"])
    with rounds.started(setup, 1, lambda suffix: main.testbed(arguments, paths, setup, suffix)) as entrants:
        new, old = (entrant.server for entrant in entrants.values())
    assert new == ("dht", paths, "new/runtime_bench")
    assert old == ("dht", paths | {"dht": f"{tmp_path}/dht", "runtime_bench": str(tmp_path)}, "new/runtime_bench")


def test_missing_baseline_and_unsuitable_row_are_explained(tmp_path):
    with pytest.raises(Unusable, match=r"baseline lacks .*/runtime_bench"):
        main.main(["--only=runtime-echo-1", f"--baseline={tmp_path}", "--no-install"])
    with pytest.raises(Unusable, match="dht-memory is not"):
        main.main(["--only=dht-memory", "--check-method", "--no-install"])


@pytest.mark.parametrize(
    ("option", "others"), [("--check-method", ["copy", "slowed"]), (f"--baseline={PROGRAMS}", ["baseline"])]
)
def test_program_is_compared_with_itself_but_not_recorded(option, others, tmp_path):
    saved = tmp_path / "run.json"
    options = f"--only=dht-core-get --rounds=1 --seconds=0.2 --no-install --programs={PROGRAMS} --save={saved}"
    amount = "-- --requests 5000 --duration 200s --timeout 100s"
    command = [ROOT / "scripts/bench", option, *options.split(), *amount.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 3 and "too few rounds" in done.stdout, done
    run = results.load(saved)
    assert list(run["dht-core-get"].samples) == ["dht", *(f"dht ({other})" for other in others)]
    assert "in up to 2 turns" in results.provenance(run)
    with pytest.raises(Unusable, match="with itself"):
        pages.record(run, tmp_path)
