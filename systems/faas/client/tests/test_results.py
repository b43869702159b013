"""When large results are downloaded: a finished future needs no service, unless it was only passed on or is lazy."""

import concurrent.futures
import operator

import pytest
import ringwise
from ringwise import connection

# A result of the first size is part of the pickle, and a result of the second size is a separate data object.
SIZES = [300_000, 2_000_000]


@pytest.fixture
def transferred(monkeypatch):
    """The size of each request and its response."""
    sizes = []
    exchange = connection.Connection.exchange

    def measured(self, method, path, body=None, **how):
        status, answer = exchange(self, method, path, body, **how)
        sizes.append(len(body or b"") + len(answer))
        return status, answer

    monkeypatch.setattr(connection.Connection, "exchange", measured)
    return sizes


def test_a_finished_future_needs_no_service(start):
    service = start()
    client = ringwise.Client(service.url)
    futures = [client.submit(bytes, size) for size in SIZES]
    # Polling `done` does not mark the futures as awaited.
    while not all(future.done() for future in futures):
        client.submit(abs, 1).result(60)
    service.stop("kill")
    assert [len(future.result(0)) for future in futures] == SIZES


def test_a_future_that_is_passed_on_and_awaited_needs_no_service(start):
    service = start()
    client = ringwise.Client(service.url)
    large = client.function(bytes, delay=0.3).submit(2_000_000)
    length = client.submit(len, large)
    assert not concurrent.futures.wait([large, length], 60).not_done
    service.stop("kill")
    assert len(large.result(0)) == length.result(0)


def test_the_results_of_a_with_block_are_readable_without_the_service(start):
    service = start()
    with ringwise.Client(service.url) as client:
        futures, mapped = [client.submit(bytes, size) for size in SIZES], client.map(bytes, SIZES)
        named = client.map(bytes, SIZES, name="large")
    service.stop("kill")
    assert [len(future.result(0)) for future in futures] == list(map(len, mapped)) == SIZES
    assert list(map(len, named)) == SIZES


def test_the_results_of_a_with_block_may_exceed_the_store(start):
    with ringwise.Client(start("--store", "memory", "--data-bytes-max", "10mb").url) as client:
        futures = []
        for number in range(10):
            futures.append(client.submit(operator.mul, bytes([number]), 2 << 20))
            concurrent.futures.wait(futures, 60)
    assert [future.result(0) for future in futures] == [bytes([number]) * (2 << 20) for number in range(10)]


@pytest.mark.parametrize("unit", [b"x", "x"])
def test_a_result_that_is_only_passed_on_is_downloaded_only_if_it_is_read(client, transferred, unit):
    start = client.function(abs, delay=0.5).submit(2_000_000)
    large = client.submit(operator.mul, unit, start)
    client.map(operator.mul, [unit], [start], name="passed on")
    assert (
        client.submit(lambda *values: sum(map(len, values)), large, *client.group("passed on").futures).result(60)
        == 4e6
    )
    client.shutdown()
    assert sum(transferred) < 100_000
    assert large.result() == unit * 2_000_000 and large.result() is large.result()
