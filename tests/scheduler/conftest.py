import pytest

pytest.register_assert_rewrite("scheduler.cluster", "scheduler.server", "scheduler.spaces")

from scheduler.spaces import Spaces


@pytest.fixture
def spaces(own_network):
    with Spaces() as spaces:
        yield spaces
