"""Detects regressions in the hot paths by comparing the cost of each request with request_costs.json.

With `-s`, pytest shows the measured counts.
"""

import json

import pytest

from common.request_costs import RECORD, TOLERANCES, compiler, measure

# Timers add work to each sample, so the counts rise when other tests compete for the CPUs.
pytestmark = pytest.mark.alone

ADVICE = "If the increase is intended, run target/python/bin/python3 tests/common/write_request_costs.py"


@pytest.fixture(scope="module")
def costs():
    return measure()


@pytest.mark.parametrize("name", TOLERANCES)
def test_no_request_costs_more_than_recorded(costs, name):
    record = json.loads(RECORD.read_text())
    if name == "instructions" and compiler() != record["compiler"]:
        pytest.skip("needs the recorded compiler")
    share, slack = TOLERANCES[name]
    increases = [
        f"{request} needs {costs[request][name]} {name} instead of {recorded[name]}."
        for request, recorded in record["costs"].items()
        if costs[request][name] > recorded[name] * (1 + share) + slack
    ]
    assert not increases, "\n".join([*increases, ADVICE])
