"""Futures as arguments, and futures in coroutines."""

import asyncio
import functools
import operator
import types

import pytest
import ringwise
from ringwise import data


def test_futures_are_replaced_at_any_depth(client):
    two, three = client.function(abs, delay=0.1).submit(-2), client.submit(abs, -3)
    nested = {"list": [two, (three, {two})], three: types.SimpleNamespace(field=two)}
    expected = {"list": [2, (3, {2})], 3: types.SimpleNamespace(field=2)}
    assert client.submit(dict, nested, keyword=three).result(60) == {**expected, "keyword": 3}


@pytest.mark.parametrize("chunksize", [1, 2])
def test_map_accepts_futures_as_items_and_in_a_partial(client, chunksize):
    items = [client.submit(abs, -number) for number in range(5)]
    times_four = functools.partial(operator.mul, items[4])
    assert list(client.map(times_four, items, chunksize=chunksize)) == [0, 4, 8, 12, 16]


def test_a_future_works_in_a_pickle_that_is_too_large_for_a_payload(client, monkeypatch):
    monkeypatch.setattr(data, "PAYLOAD_BYTES_MAX", 1 << 20)
    assert client.submit(str.count, "ab" * (1 << 20), client.submit(str.lower, "A")).result(60) == 1 << 20


def test_a_future_of_another_client_is_an_input(client):
    with ringwise.Client(client.url) as other:
        assert client.submit(operator.neg, other.submit(abs, -2)).result(60) == -2


def test_a_failure_propagates_with_its_cause(client):
    def parse(text):
        return int(text)

    root = client.submit(parse, "seven")
    last = client.submit(abs, client.submit(abs, root))
    error = last.exception(60)
    assert isinstance(error, ValueError) and "seven" in str(error)
    assert last.cause == root.task_id and root.cause is None
    assert root.task_id in str(error.__cause__) and "return int(text)" in str(error.__cause__)


def test_a_refused_or_cancelled_input_fails_its_dependents(client):
    refused = client.function(abs, priority=11).submit(1)
    last = client.submit(abs, client.submit(abs, refused))
    assert last.exception(60) is refused.exception() and refused.task_id is None
    delayed = client.function(abs, delay=3600).submit(1)
    last = client.submit(abs, delayed)
    waiting_for = last.status()["waiting_for"]
    assert delayed.cancel() and waiting_for == [delayed.task_id]
    assert "cancelled" in str(last.exception(60)) and last.cause == delayed.task_id


def test_futures_can_be_awaited(client):
    async def use():
        assert await asyncio.gather(*(client.submit(abs, -n) for n in range(20))) == list(range(20))
        assert len(await client.submit(bytes, 2_000_000)) == 2_000_000
        with pytest.raises(ZeroDivisionError):
            await client.submit(divmod, 1, 0)
        delayed = client.function(abs, delay=3600).submit(1)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(delayed, 0.01)
        assert not delayed.done()
        asyncio.get_running_loop().call_soon(delayed.cancel)
        with pytest.raises(asyncio.CancelledError):
            await delayed

    asyncio.run(use())


def test_a_future_shows_its_task_id(client):
    future = client.submit(abs, -1)
    assert future.task_id in repr(future)


def test_a_map_as_an_argument_is_refused_with_advice(client):
    with pytest.raises(ringwise.PicklingError, match=r"^argument 1 .* give it a name"):
        client.submit(sum, client.map(abs, [1])).result(60)
