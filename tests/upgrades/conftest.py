"""The fixture from which every upgrade begins."""

import pytest
from support.programs import PROGRAMS


@pytest.fixture(params=["same", "older"])
def earlier(request):
    """The directory with the programs before the upgrade: those under test, or those of `--older`."""
    return PROGRAMS if request.param == "same" else request.getfixturevalue("older")
