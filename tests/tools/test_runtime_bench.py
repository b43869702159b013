"""Runs scripts/runtime_bench at a small size. No figure is checked."""

import subprocess

import pytest
from benchmarks import testbed
from benchmarks.rows.library_tasks import operations
from benchmarks.rows.runtime import start
from support.installs import cargo_output
from support.programs import ROOT

BENCH = ROOT / "scripts/runtime_bench"
pytestmark = [pytest.mark.extended, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def program():
    return cargo_output(BENCH) / "runtime_bench"


def run(program, *words):
    command = [BENCH / "run", f"--program={program}", "--rounds=1", "--seconds=0.05", "--connections=200", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_each_runtime_runs_each_server(program):
    done = run(program)
    assert done.returncode == 0, done.stderr
    for runtime in "ringwise", "tokio", "glommio", "monoio", "compio":
        assert done.stdout.count(f"| {runtime} ") == 10


@pytest.mark.parametrize(("kind", "actual"), [("echo", "http"), ("http", "echo"), ("ping", "echo")])
def test_wrong_reply_fails_the_run(program, kind, actual):
    external = ["--external", "other", kind, f"{program} tokio {actual} 127.0.0.1:{{port}}"]
    done = run(program, "--runtimes=tokio", "--servers", "echo", "http", *external)
    assert done.returncode == 1 and "wrong reply" in done.stderr
    assert "| other " not in done.stdout


@pytest.mark.parametrize("runtime", ["Ringwise", "tokio", "glommio", "monoio", "compio"])
def test_wrong_page_fails_the_row(program, runtime):
    with testbed.Testbed({"runtime_bench": str(program.parent)}, testbed.CPUS[:1], 0.05) as bed:
        server = start(bed, runtime, "reads")
        [pages] = bed.folder.glob("*/runtime-bench-pages")
        with pages.open("r+b") as file:
            file.write(b"wrong")
        with pytest.raises(AssertionError, match="wrong page"):
            operations(bed, server, tasks=1, batch=1)
