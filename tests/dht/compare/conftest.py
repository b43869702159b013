"""The fixtures of the comparisons with Redis."""

import pytest
from support.redis_server import Redis

from dht.server import Server


@pytest.fixture(scope="module")
def addresses(redis_7_4):
    """The addresses of a Redis 7.4 and of a dht, which the tests of a module share."""
    with Redis(redis_7_4) as redis, Server() as dht:
        yield redis.resp, dht.resp


@pytest.fixture
def compare(addresses):
    """A function that plays a scenario several times on both servers, and fails if a reply differs.

    Its argument `play` takes a server's address, the scenario and the number of the round. It plays the scenario, and
    yields each step with its reply.
    """

    def compare(play, scenario, rounds):
        for number in range(rounds):
            expected, found = (list(play(address, scenario, number)) for address in addresses)
            assert found == expected, f"round {number} of {scenario}"

    return compare
