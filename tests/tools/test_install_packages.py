"""Tests what `scripts/install-packages` prints, with a stand-in for apt-get."""

import os
import subprocess

import pytest
from support.programs import ROOT

pytestmark = pytest.mark.extended

APT_GET = """#!/bin/sh
echo "$*" >>calls
echo "output of $1"
echo "message of $1" >&2
[ "$1" != "$FAILING_STEP" ] || exit 100
"""


def install(folder, failing_step=""):
    """Returns the finished script, and the arguments of each call of apt-get."""
    (folder / "apt-get").write_text(APT_GET)
    (folder / "apt-get").chmod(0o755)
    variables = os.environ | {"FAILING_STEP": failing_step, "PATH": f"{folder}:{os.environ['PATH']}"}
    words = [ROOT / "scripts/install-packages", "gcc", "curl"]
    done = subprocess.run(words, check=False, capture_output=True, text=True, cwd=folder, env=variables, timeout=60)
    return done, (folder / "calls").read_text().splitlines()


def test_a_successful_installation_prints_nothing(tmp_path):
    done, calls = install(tmp_path)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert calls[-1].startswith("install ") and calls[-1].endswith(" gcc curl")


@pytest.mark.parametrize("step", ["update", "install"])
def test_a_failure_shows_the_output_of_apt_get(tmp_path, step):
    done, calls = install(tmp_path, step)
    assert done.returncode == 2 and calls[-1].startswith(step)
    assert f"output of {step}\nmessage of {step}\napt-get could not install gcc curl." in done.stderr
