"""The fixtures of the tests of the tools."""

import pytest
from support.installs import cargo_output
from support.programs import ROOT


@pytest.fixture(scope="session")
def scale_program():
    """The program behind scripts/scale. It is built before a module enters its own network, because Cargo downloads."""
    return cargo_output(ROOT / "scripts/scaling") / "scale"
