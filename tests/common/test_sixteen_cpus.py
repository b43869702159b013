"""Repeats a few ordinary tests of each program on a machine that pretends to have 16 CPUs."""

import os
import sys

from support.processes import Process
from support.programs import ROOT

from common import sample


def test_every_program_passes_some_of_its_tests(tmp_path):
    # Under the light load of these tests, dht would otherwise use only one core.
    variables = {"RINGWISE_TEST_CPUS": "16", "RINGWISE_SPREAD": "always"}
    command = [sys.executable, "-m", "pytest", "--basetemp", tmp_path, *sample.TESTS]
    assert Process(command, cwd=ROOT, env=os.environ | variables).wait() == 0
