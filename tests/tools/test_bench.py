"""Runs a few benchmarks ("rows") of scripts/bench, and checks its statistics, comparisons and generated pages."""

import contextlib
import dataclasses
import io
import math
import os
import random
import shutil
import subprocess
from unittest import mock
from xml.etree import ElementTree

import pytest
from benchmarks import chart, flame, loads, main, pages, profiles, ratios, results, rows, sweeps, testbed
from benchmarks.experiments import EXPERIMENTS
from benchmarks.tools import Unusable
from support.programs import PROGRAMS, ROOT
from support.waiting import until

SECONDS_MAX = 300


def bench(*words, status=0, command="bench"):
    done = subprocess.run(
        [ROOT / "scripts" / command, *words], capture_output=True, text=True, check=False, timeout=SECONDS_MAX
    )
    assert done.returncode == status, done
    return done.stdout + done.stderr


def result(ours, unit=ratios.PER_SECOND):
    values = {"dht": ours, "Valkey": [100] * len(ours), "Redis": [50] * len(ours)}
    samples = {name: [{unit: value} for value in rounds] for name, rounds in values.items()}
    return results.Result("GET", samples, {}, "2026-01-02", "abc123", "a machine", "scripts/bench", [])


def test_rows_are_measured_and_saved(tmp_path):
    names, saved = ["dht-core-get", "balancer-core-tls"], tmp_path / "run.json"
    options = f"--only {','.join(names)} --peers redis,nginx --rounds 1 --seconds 0.2 --no-install"
    # Each run ends after a number of requests rather than after a short time, so the test also passes if the machine
    # stalls.
    amount = "-- --requests 5000 --duration 200s --timeout 100s"
    bench("--programs", PROGRAMS, "--save", saved, *options.split(), *amount.split())
    units = {name: list(row.figures) for name, row in results.load(saved).items()}
    assert units == {name: [ratios.PER_CPU_SECOND, ratios.PER_SECOND] for name in names}
    refusal = bench("--record", saved, status=2)
    assert all(text in refusal for text in ["fewer than 5 rounds", "is unknown", "options for loadgen"]), refusal


def test_idle_server_is_suspended_or_reported():
    with testbed.Testbed({}, testbed.CPUS, 1) as bed:
        idle = bed.spawn(["cat"], bed.cpus, stdin=subprocess.PIPE)

        def wait_for(state):
            until(lambda: os.waitid(os.P_PID, idle.pid, state | os.WNOHANG), "the signal")
            return {}

        testbed.undisturbed(lambda: wait_for(os.WSTOPPED), [testbed.Server([idle], 0, may_spin=True)])
        wait_for(os.WCONTINUED)
        for seconds, keys in (0, []), (1e6, [ratios.INVALID]):
            with mock.patch("benchmarks.testbed.cpu_seconds", side_effect=[0, seconds]):
                assert list(testbed.undisturbed(dict, [testbed.Server([idle], 0)])) == keys


def test_busy_worker_of_an_idle_server_is_reported():
    with testbed.Testbed({}, testbed.CPUS, 1) as bed:
        master = bed.spawn(["sh", "-c", "sleep 600 & echo $!; wait"], bed.cpus, stdout=subprocess.PIPE)
        readings = {master.pid: iter([0, 0]), int(master.stdout.readline()): iter([0, 1e6])}
        with mock.patch("benchmarks.testbed.cpu_seconds", lambda pid: next(readings[pid])):
            assert ratios.INVALID in testbed.undisturbed(dict, [testbed.Server([master], 0)])


def test_disturbed_measurement_of_a_losing_peer_is_reported():
    row = result([120] * 3)
    row.samples["Redis"][0][ratios.INVALID] = "the machine stalled"
    assert "| 1 of 9 |" in results.tables({"dht-core-get": row})[0]
    expected = "dht-core-get, Redis: 1 of 3 invalid, for example: the machine stalled\n"
    assert results.invalid_measurements({"dht-core-get": row}) == expected


def test_table_is_aligned_for_a_terminal():
    assert results.aligned("| a | b |\n|---|--:|\n| long | 1 |\n|  | 22 |\n") == "a      b\nlong   1\n      22\n"


def refusal_of(*words):
    """Returns the message with which the harness refuses a command line. This saves starting an interpreter."""
    with pytest.raises(Unusable) as refusal:
        main.main(list(map(str, words)))
    return str(refusal.value)


def test_mistakes_are_explained(tmp_path):
    assert "warm-up cannot be changed" in bench("--", "--warm-up", "2s", status=2)
    assert "connections, depth" in refusal_of("--only", "dht-core-get", "--with", "nonsense=1")
    assert "loadgen, nginx" in bench("--use", "nonsense=file", status=2)
    assert "dht-core-get" in refusal_of("--only", "nonsense")
    assert "compared with Redis, Valkey" in refusal_of("--only", "dht-core-get", "--peers", "nginx")
    assert "Cannot read" in refusal_of("--record", tmp_path / "missing.json")
    assert "not a saved run" in refusal_of("--record", ROOT / "README.md")
    options = "--only dht-memory --peers redis --no-install --programs"
    assert "has no program dht" in bench(*options.split(), tmp_path, status=2)


def test_interval_covers_the_true_ratio_in_95_percent_of_runs():
    rng = random.Random(1)
    for rounds in 3, 6, 12:
        intervals = [ratios.interval([20 * rng.lognormvariate(0, 0.2) for _ in range(rounds)]) for _ in range(2000)]
        assert 1870 < sum(low <= 20 <= high for low, high in intervals) < 1930


def test_ratio_is_relative_to_the_best_peer():
    for unit, expected in {ratios.PER_SECOND: ("Valkey", 2), ratios.MILLISECONDS: ("Redis", 0.25)}.items():
        figure = result([100, 400], unit).figures[unit]
        assert (figure.peer, round(figure.ratio, 6)) == expected


def test_interval_includes_a_noisy_peer_that_may_be_the_best():
    row = result([120] * 3)
    row.samples["Redis"] = [{ratios.PER_SECOND: value} for value in (50, 130, 130)]
    figure = row.figures[ratios.PER_SECOND]
    assert figure.peer == "Valkey" and figure.low < 1 < figure.ratio


def test_utilization_excludes_the_warm_up():
    assert round(loads.utilization([(0, 0), (1, 1), (2, 1.5), (3, 2), (4, 2)], 1, 2), 6) == 0.5


def test_comparison_distinguishes_noise_from_change(tmp_path):
    for name, ours in {"first": [120, 125, 130], "second": [124, 128, 135], "slow": [80, 82, 84]}.items():
        results.save({"dht-core-get": result(ours)}, tmp_path / name)
    assert "1 of 1 ratios agree" in bench("--compare", tmp_path / "first", tmp_path / "second")
    assert "worse" in bench("--compare", tmp_path / "first", tmp_path / "slow", status=3)


def agree(before, after):
    with contextlib.redirect_stdout(io.StringIO()):
        return results.compare(before, after)


def test_quantiles_match_students_table():
    for degrees, risk, expected in (1, 0.05, 12.706), (2, 0.05, 4.303), (5, 0.05, 2.571), (10, 0.001, 4.587):
        assert round(ratios.student(degrees, risk), 3) == expected


def test_comparison_of_fifty_ratios_has_few_false_alarms_and_detects_one_change():
    rng = random.Random(1)

    def row(mean):
        return result([mean * rng.lognormvariate(0, 0.08) for _ in range(6)])

    tables = [[{str(index): row(120) for index in range(50)} for _ in range(2)] for _ in range(100)]
    assert sum(not agree(old, new) for old, new in tables) <= 5
    assert sum(not agree(old, new | {"7": row(120 * 0.7)}) for old, new in tables[:20]) >= 18


def test_comparison_uses_only_common_peers():
    both, only_redis = result([120, 125, 130]), result([120, 125, 130])
    del only_redis.samples["Valkey"]
    assert agree({"get": both}, {"get": only_redis})


def test_comparison_shows_each_runs_best_peer():
    old, new = result([120] * 3), result([120] * 3)
    new.samples["Redis"] = [{ratios.PER_SECOND: 110}] * 3
    [(_, _, before, after)] = results.pairs({"get": old}, {"get": new})
    assert (before.peer, after.peer) == ("Valkey", "Redis")


def test_run_with_a_failed_row_does_not_agree():
    row = result([120, 125, 130])
    assert not agree({"get": row, "set": row}, {"get": row})
    assert agree({"get": row, "set": row}, {"get": dataclasses.replace(row, command="scripts/bench --only get")})


@pytest.fixture
def root(tmp_path):
    """A directory with copies of the pages that a recording changes."""
    for page in pages.PAGES:
        (tmp_path / "root" / page).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / page, tmp_path / "root" / page)
    return tmp_path / "root"


def test_recording_some_rows_keeps_the_others(root):
    first = result([120, 125, 130])
    pages.record({"dht-default-get": first, "dht-memory": dataclasses.replace(first, title="memory")}, root)
    pages.record({"dht-default-get": dataclasses.replace(result([777] * 3), commit="def456")}, root)
    page = (root / "docs/benchmarks.md").read_text()
    assert all(text in page for text in ["abc123", "def456", "| 125 |", "| 777 |"])
    assert "| per second | 777 | 100, Valkey | 7.77 (" in (root / "README.md").read_text()


def test_readme_claims_only_clear_differences_and_names_the_largest_losses(root):
    run = {"dht-default-get": result([90, 120, 160]), "dht-default-get16": result([80, 81, 82])}
    run |= {
        "dht-log-set": dataclasses.replace(result([50, 51, 52]), title="SET"),
        "dht-core-get": result([20, 50, 125]),
    }
    pages.record(run, root)
    readme = (root / "README.md").read_text()
    assert "| 120 | 100, Valkey | level (" in readme and "| 81.0 | 100, Valkey | 0.81 (" in readme
    assert "| `dht` | 0 | 2 | 2 |" in readme
    assert readme.index("dht, SET: ratio 0.51 to Valkey") < readme.index("dht, GET: ratio 0.81 to Valkey")


@pytest.mark.parametrize(
    ("symbol", "expected"),
    [
        ("<reactor::Core<dht::Dht<dht::Settings>>>::turn", "<reactor::Core>::turn"),
        ("core::ptr::drop_in_place::<fn() -> wire::Frame>::{closure#0}", "core::ptr::drop_in_place::{closure#0}"),
        ("<[u8; 4] as core::convert::From<u32>>::from", "<[u8, 4] as core::convert::From>::from"),
    ],
)
def test_profile_names_have_no_generic_arguments(symbol, expected):
    assert flame.fold(profiles.parse(f"\t 4a0 {symbol}\n")) == f"{expected} 1\n"


def test_profile_is_published_with_its_flame_graph(root, tmp_path):
    sending = "\n\tffffffff81000010 copy\n\tffffffff81000020 tcp_sendmsg\n\t   4a0 main\n\n"
    stacks = profiles.parse(
        sending * 2 + "\tffffffff81000030 schedule\n\t 4a0 main\n\n\t ffff <A as B>::f\n\t 4a0 main\n"
    )
    assert flame.unfold(flame.fold(stacks)) == stacks
    profile = results.Profile(**profiles.summarize(stacks), versions={}, date="", commit="", machine="", command="")
    measured = {"dht-core-get": result([130] * 3), "dht-log-set": result([110] * 3)}
    pages.record(measured, root)
    for name in measured:
        (tmp_path / f"flame-{name}.svg").write_text(flame.draw(name, stacks))
        pages.record_profiles({name: profile}, tmp_path, root)
    graph = root / results.FOLDER / "flame-dht-log-set.svg"
    assert {"dht-log-set", "main 100.0%", "copy 50.0%"} <= set(ElementTree.parse(graph).getroot().itertext())
    page = (root / "docs/benchmarks.md").read_text()
    for name in measured:
        assert f"flame-{name}.svg) | 75 % | 50 % | `<A as B>::f`, 25 % | 4 |" in page


def test_commands_are_summarized_and_only_clear_losses_are_listed(root):
    ours = {"get": [400] * 3, "info": [50] * 3, "copy": [20, 50, 125]}
    pages.record({f"dht-command-{name}": result(each, ratios.PER_CPU_SECOND) for name, each in ours.items()}, root)
    page = (root / "docs/benchmarks.md").read_text()
    assert "is **1.00**" in page and "| `dht`, single commands | 1 | 1 | 1 |" in page
    losses = page.partition("## Where a peer is better")[2].partition("## ")[0]
    assert "| `dht-command-info` | GET | 0.50 " in losses and "dht-command-copy" not in losses


def test_counts_include_all_files_and_only_other_programs(root):
    mixed = result([130] * 3)
    for server, samples in mixed.samples.items():
        mixed.samples[server] = [each | {ratios.BYTES: 9 if server == "dht" else 1} for each in samples]
    alone = result([130] * 3)
    alone.samples = {"dht": alone.samples["dht"], "dht on epoll": alone.samples["Valkey"]}
    run = {"dht-default-get": result([130] * 3), "dht-memory": mixed, "dht-sync-set": result([50] * 3)}
    pages.record(run | {"dht-drivers-get": alone}, root)
    for page in "README.md", pages.BENCHMARKS_PAGE:
        assert "| `dht` | 1 | 0 | 2 |" in (root / page).read_text()
        assert "The counts are incomplete" in (root / page).read_text()


def test_headline_rows_and_the_rows_of_the_library_are_published():
    assert {*rows.HEADLINE, *rows.SUMMARY, "library-calls-1", "balancer-everyday-close"} <= set(rows.PUBLISHED)


@pytest.mark.by_hand
def test_all_published_rows_and_experiments_are_recorded_with_the_same_programs():
    run = pages.recorded_rows(ROOT)
    assert set(rows.PUBLISHED) <= set(run)
    assert len({(row.date, row.commit, row.machine, row.command) for row in run.values()}) == 1
    experiments = [results.load(ROOT / f"bench-results/experiments/{name}.json") for name in EXPERIMENTS]
    assert len({row.commit for each in [run, *experiments] for row in each.values()}) == 1


def test_pages_match_the_recorded_run(root):
    shutil.copytree(ROOT / "bench-results", root / "bench-results")
    pages.renew(root)
    for page in pages.PAGES:
        assert (root / page).read_text() == (ROOT / page).read_text(), "run scripts/bench --renew"


@pytest.mark.parametrize("name", EXPERIMENTS)
def test_picture_of_an_experiment_matches_its_recorded_run(name):
    path = ROOT / f"bench-results/experiments/{name}.json"
    assert EXPERIMENTS[name].picture(results.load(path)) == path.with_suffix(".svg").read_text()
    assert f"`scripts/experiment {name}`" in (ROOT / "docs/experiments.md").read_text()


def test_point_of_a_sweep_is_the_median_and_is_invalid_if_most_rounds_are():
    def point(*rounds):
        samples = [{"ms": abs(each)} | ({ratios.INVALID: "stalled"} if each < 0 else {}) for each in rounds]
        return dataclasses.replace(result([1]), samples={"dht": samples})

    run = {"GET: 1": point(1, 2, -90), "GET: 2": point(-3, -4, 5)}
    measured, invalid = sweeps.Panel("latency", sweeps.by_row, "ms").chart(run, "cores").lines
    assert (measured["points"], invalid["points"]) == ([(1, 2), (2, 4)], [(2, 4)])
    assert measured["ranges"] == [(1, 1, 90), (2, 3, 5)]


@pytest.mark.parametrize(("low", "places"), [(9, 2), (1, 4)], ids=["apart", "overlapping"])
def test_curves_are_moved_apart_only_if_they_overlap(low, places):
    lower = {"name": "a", "colour": 0, "kind": "Measured", "points": [(1, 1), (2, 1)]}
    upper = lower | {"colour": 1, "points": [(1, 10), (2, 10)], "ranges": [(1, low, 20)]}
    drawn = chart.LineChart("x", "y", False, [], [lower, upper], whiskers="rounds")
    picture = ElementTree.fromstring(chart.picture("title", [drawn]))
    assert len({dot.get("cx") for dot in picture.findall(".//{*}circle")}) == places
    assert len(picture.findall(".//{*}path")) == 1 and drawn.y.high > 20


def test_row_without_a_peer_is_recorded_with_its_medians(root):
    samples = {"scheduler": [{"recovery, ms": value} for value in (0, 7, 900)]}
    pages.record({"scheduler-leaders": dataclasses.replace(result([1]), samples=samples)}, root)
    assert "(`scheduler-leaders`) | recovery, ms | scheduler 7.00 |" in (root / "docs/benchmarks.md").read_text()


def test_bounds_are_recorded_apart_as_rates_with_their_ranges(root):
    def bound(*rounds, **peers):
        rates = {"dht": [each * 500_000 for each in rounds], "dht on one core": [500_000] * len(rounds), **peers}
        samples = {name: [{ratios.PER_CPU_SECOND: rate} for rate in each] for name, each in rates.items()}
        return dataclasses.replace(result([1]), samples=samples)

    run = {"dht-bound-get": bound(1, 6, 7, Valkey=[4e5, 2e5, 3e5]), "dht-bound-restart": bound(2, 2, 2)}
    pages.record(run | {"dht-core-get": result([130] * 3)}, root)
    page = (root / results.BOUNDS_PAGE).read_text()
    assert "| GET | 3,000 (500–3,500) | 500 (500–500) | 300 (200–400) |" in page
    assert "| GET | 1,000 (1,000–1,000) | 500 (500–500) |  |" in page
    assert list(results.load(root / results.FOLDER / "result.json")) == ["dht-core-get"]


def test_value_of_zero_gives_medians_instead_of_a_ratio():
    row = result([0, 2, 4], ratios.BYTES)
    assert not row.figures and ratios.medians(row.samples) == {ratios.BYTES: {"dht": 2, "Valkey": 100, "Redis": 50}}


def test_row_names_are_unique():
    assert len(set(rows.NAMES)) == len(rows.NAMES)


@pytest.mark.parametrize("is_log", [True, False])
@pytest.mark.parametrize("values", [[], [0], [5, 5], [0.05, 3000], [1e12]])
def test_axis_spans_its_values(values, is_log):
    axis = chart.Axis(values, is_log, 0, 1)
    assert 2 <= len(axis.ticks()) <= 14 and all(map(math.isfinite, map(axis, axis.ticks())))
    assert all(0 <= axis(value) < 1 for value in values)


def test_numbers_are_shortened_for_an_axis():
    assert list(map(chart.short, [0.05, 800, 15_000, 1.5e6])) == ["0.05", "800", "15k", "1.5M"]
