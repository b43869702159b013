"""Runs every row of scripts/bench once at a small size, and the commands that select rows. No figure is checked."""

import json
import subprocess
from xml.etree import ElementTree

import pytest
from benchmarks import results, rows, tools
from benchmarks.experiments import EXPERIMENTS
from benchmarks.testbed import parameters
from support.installs import cargo_output
from support.programs import BALANCER, DHT, EXAMPLES, PROGRAMS, ROOT, SCHEDULER

# Unless `tests/prepare.py --benchmarks` has run, the tests build web_bench and install the peers.
SECONDS_MAX = 1800
LOADGEN_OPTIONS = "--requests 200 --duration 200s --timeout 100s"
pytestmark = [pytest.mark.extended, pytest.mark.timeout(SECONDS_MAX)]


def run(command, *words):
    done = subprocess.run(
        [ROOT / "scripts" / command, *words], capture_output=True, text=True, check=False, timeout=SECONDS_MAX
    )
    assert done.returncode == 0, done.stdout + done.stderr


def programs_of(crate):
    # `scripts/test` builds the programs of `ecosystem` with ours, for the tests of the library.
    return ROOT / "target/debug" if crate == "ecosystem" else cargo_output(ROOT / "scripts" / crate)


@pytest.mark.parametrize("setup", rows.SETUPS, ids=lambda setup: setup.rows[0].name)
def test_rows_report_a_result_for_each_contestant(setup, tmp_path):
    names, saved = [row.name for row in setup.rows], tmp_path / "run.json"
    crates = [f"--use={name}={programs_of(name)}" for name in tools.CRATES & {*setup.tools.split()}]
    # On a busy machine, h2load needs a long warm-up, and loadgen must end after some requests instead of some time.
    warm_up = ["--with=warm_up_ms=5000"] * any("warm_up_ms" in parameters(row.load) for row in setup.rows)
    # Each row that has turns gets at least two, which shows that its load can be repeated.
    size = ["--rounds=1", "--seconds=0.5", "--scale=0.01", *warm_up, "--", *LOADGEN_OPTIONS.split()]
    run("bench", f"--only={','.join(names)}", f"--programs={PROGRAMS}", f"--save={saved}", *crates, *size)
    measured = results.load(saved)
    assert list(measured) == names
    for result in measured.values():
        assert list(result.samples) == setup.contestants and all(result.samples.values())


@pytest.mark.parametrize("name", EXPERIMENTS)
def test_experiments_draw_each_of_their_points(name, tmp_path):
    size = ["--rounds=1", "--seconds=0.5", "--scale=0.01", "--", *LOADGEN_OPTIONS.split()]
    run("experiment", name, f"--programs={PROGRAMS}", f"--save={tmp_path}/run.json", *size)
    measured, picture = results.load(tmp_path / "run.json"), ElementTree.parse(tmp_path / "run.svg").getroot()
    assert list(measured) == [setup.rows[0].name for setup in EXPERIMENTS[name].setups]
    assert EXPERIMENTS[name].question in picture.itertext()
    assert len(picture.findall(".//{*}circle/{*}title")) >= len(measured)


@pytest.mark.parametrize(
    ("line", "names"),
    [
        (f"peers http --stand {EXAMPLES}/stand --loadgen {PROGRAMS}/loadgen --connections 2,3",
         ["library-page connections=2", "library-page connections=3"]),
        (f"peers jobs alone --scheduler {SCHEDULER} --times 2", ["scheduler-alone times=2"]),
        (f"peers low-rate --bin-dir {PROGRAMS} --rates 100 --clients 1 --only redis,dht-idle",
         ["dht-low-rate rate=100 connections=1", "dht-idle-empty"]),
        (f"peers --program {DHT} dht-eviction --max-memory 8mb --requests 1000",
         ["dht-eviction max_memory=8mb requests=1000"]),
        (f"balancer spread --program {BALANCER} --replicas 2 --requests 20",
         [f"{name} replicas=2 requests=20" for name in rows.matching("balancer-spread")]),
        (f"balancer kills --program {BALANCER} --times 1 --rate 100 -- --ring maglev",
         ["balancer-kills times=1 rate=100"]),
    ],
    ids=["http", "jobs", "low-rate", "dht-eviction", "spread", "kills"],
)  # fmt: skip
def test_shortcuts_save_their_rows(line, names, tmp_path):
    own, separator, further = line.partition(" -- ")
    run(*own.split(), "--quick", "--seconds=0.5", f"--save={tmp_path}", *(separator + further).split())
    assert list(json.loads((tmp_path / "result.json").read_text())) == names
    assert names[0].split()[0] in (tmp_path / "README.md").read_text()
    if " spread " in line:
        for chart in "shares.svg", "deviation.svg":
            assert "maglev replicas=2 requests=20" in ElementTree.parse(tmp_path / chart).getroot().itertext()


@pytest.mark.root
def test_flamegraph_shows_the_kernel_and_the_program(tmp_path):
    run("flamegraph", "dht", f"--program={DHT}", "--seconds=2", "--pipeline=1", "--large", f"--save={tmp_path}")
    assert "tcp_sendmsg_[k]" in (tmp_path / "stacks.folded").read_text()
    assert any(text.startswith("reactor::") for text in ElementTree.parse(tmp_path / "flame.svg").getroot().itertext())
