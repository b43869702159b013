"""Tests what `scripts/demo` decides and prints, with stand-ins for the programs. The part `demo` runs the real ones."""

import os
import shutil
import subprocess

import pytest
from support.programs import ROOT

pytestmark = pytest.mark.extended

DHT = """#!/bin/sh
[ "$1" = serve ] || exit 0
echo READY dht resp=127.0.0.1:1
exec sleep 300
"""

# Each run at a fixed rate takes the next line of the file `runs`, which has its exit status, stalled seconds and reasons.
LOADGEN = r"""#!/bin/bash
[[ $1 == run ]] || exit 0
echo "core 0 stalled: step flush took 14ms" >&2
status=0 stalled=0
if [[ $* =~ --rate\ ([0-9]+) ]]; then
    echo "${BASH_REMATCH[1]}" >>rates
    read -r status stalled why <runs
    sed -i 1d runs
fi
json() { printf '{\n  "why": "%s",\n  "seconds": 10.0,\n  "rate": 8000.5,\n  "stalled_seconds": %s,\n}\n' "$why" "$stalled"; }
if [[ $* =~ --out\ (.*) ]]; then
    json >"${BASH_REMATCH[1]}/run.json"
    echo "response 1 ms 2 ms 3 ms 4 ms 5 ms 6 ms 7 ms"
else
    json
fi
exit "$status"
"""

CARGO = r"""#!/bin/sh
printf '   Compiling wire v0.1.0\n    Building [=>  ] 3/9: wire\rerror[E0308]: mismatched types\n' >&2
exit 101
"""

VALID = "0 0.0"
LIMITED = "6 0.08 generator-limited: late"
STALLED = "6 0.2 machine stalled: off the CPU"
STALLED_AND_LIMITED = f"{STALLED}; generator-limited: busy"


def demo(root, *options, runs=()):
    """Runs a copy of the demo in `root`. It gets one CPU, so it omits the step that needs a real server."""
    (root / "scripts").mkdir()
    shutil.copy(ROOT / "scripts/demo", root / "scripts")
    for name, text in {"dht": DHT, "loadgen": LOADGEN, "cargo": CARGO}.items():
        (root / name).write_text(text)
        (root / name).chmod(0o755)
    (root / "runs").write_text("".join(f"{run}\n" for run in runs))
    words = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0))), root / "scripts/demo", *options]
    variables = os.environ | {"HOME": str(root), "PATH": f"{root}:{os.environ['PATH']}"}
    return subprocess.run(words, check=False, capture_output=True, text=True, env=variables, timeout=300)


@pytest.mark.parametrize(
    ("runs", "rates", "finding"),
    [
        ([STALLED, VALID], [4000, 4000], "The measurement is valid."),
        ([VALID, STALLED, VALID], [4000, 4000, 4000], "The measurement is valid."),
        ([STALLED, STALLED], [4000, 4000], "The machine paused loadgen for 2.0 % of the time."),
        ([STALLED_AND_LIMITED, VALID, VALID], [4000, 2000, 2000], "The measurement is valid."),
        (
            [LIMITED, VALID, LIMITED, LIMITED],
            [4000, 2000, 2000, 1000],
            "marks the latencies INVALID: generator-limited",
        ),
    ],
)
def test_the_rate_is_halved_unless_stalls_are_the_only_problem(tmp_path, runs, rates, finding):
    done = demo(tmp_path, "--programs", tmp_path, runs=runs)
    assert (done.returncode, done.stderr) == (0, ""), done
    assert [int(rate) for rate in (tmp_path / "rates").read_text().split()] == rates
    summary = done.stdout.partition("Summary")[2]
    assert f"At {rates[-1]} requests per second" in summary and finding in summary


def test_a_failure_of_loadgen_is_shown(tmp_path):
    done = demo(tmp_path, "--programs", tmp_path, runs=["3 0.0"])
    assert done.returncode == 1
    assert "step flush" in done.stderr and "loadgen failed with status 3" in done.stderr


def test_a_failed_build_shows_the_errors_without_the_progress(tmp_path):
    done = demo(tmp_path)
    assert done.returncode == 1
    assert done.stderr.startswith("error[E0308]: mismatched types\nThe build failed.")
