"""The fixtures of the tests with replicated and sharded clusters."""

import pytest

pytest.register_assert_rewrite(*(f"dht.cluster.{name}" for name in ("faults", "history", "members", "rolling")))

from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS

from dht.cluster.members import OperatedCluster


@pytest.fixture
def nodes():
    """An `OperatedCluster` in which no node has started yet."""
    with OperatedCluster(*QUICK_ELECTIONS) as cluster:
        yield cluster


@pytest.fixture(params=["same", "older"])
def earlier_dht(request):
    """The program from which a rolling restart begins: the one under test, or that of `--older`."""
    return DHT if request.param == "same" else str(request.getfixturevalue("older") / "dht")
