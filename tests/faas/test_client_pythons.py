"""The client's own tests pass on the oldest and the newest Python that it supports."""

import pytest
from support.processes import Process
from support.programs import FAAS

from faas.package import SOURCE
from faas.pythons import EXTREMES, environment, extreme


@pytest.mark.parametrize("tests", ["tests/test_pickling.py", pytest.param("tests", marks=pytest.mark.extended)])
@pytest.mark.parametrize("version", EXTREMES)
def test_the_tests_of_the_client_pass(version, tests):
    command = [extreme(version), "-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]
    env = environment(RINGWISE_FAAS=str(FAAS), PYTHONPATH=str(SOURCE / "src"))
    suite = Process([*command, "--ignore=tests/test_notebooks.py", tests], cwd=SOURCE, env=env)
    assert suite.wait() == 0, suite.logged()
    assert " passed" in suite.logged()
