"""Functions that are registered once, and those that are sent with each call."""

import pytest
import ringwise
from ringwise.registration import REGISTERED_MAX

numpy = pytest.importorskip("numpy")

TABLE = numpy.arange(300_000.0)
COUNT = 0


def total(n):
    TABLE[0] = n  # The worker modifies its own copy.
    return float(TABLE.sum())


def count():
    return COUNT


def fail():
    raise LookupError(len(TABLE))


def test_large_globals_are_sent_as_separate_data(start):
    client = ringwise.Client(start("--store", "memory", "--body-max", "1000000").url)
    expected = float(TABLE.sum())
    assert list(client.map(total, range(5))) == [expected + n for n in range(5)]
    assert TABLE[0] == 0
    error = client.submit(fail).exception(30)
    assert isinstance(error, LookupError) and error.args == (300_000,)
    assert "in fail" in str(error.__cause__) and "in call" not in str(error.__cause__)


def test_a_loop_that_changes_a_global_registers_a_bounded_number_of_functions(start):
    global COUNT
    client = ringwise.Client(start().url)
    futures = []
    for COUNT in range(REGISTERED_MAX + 50):
        futures.append(client.submit(count))
    assert [future.result(60) for future in futures] == list(range(REGISTERED_MAX + 50))
    assert client.service()["functions"] <= REGISTERED_MAX + 1


def test_a_second_client_reuses_registered_functions(start):
    url = start().url
    for _ in range(3):
        assert ringwise.Client(url).submit(count).result(30) == COUNT
    assert ringwise.Client(url).service()["functions"] == 1
