"""The fixtures of the framework tests."""

import pytest
from dht.server import Server


@pytest.fixture
def server():
    """A dht with the default options."""
    with Server() as server:
        yield server
