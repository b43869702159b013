"""Every kind of function works with every way of calling it. The result of a generator is the list of its items."""

import asyncio
import functools
import inspect
import random
import sys

import pytest
import ringwise
from ringwise import registration


def plain(number, factor=2):
    return [number * factor, 1 // number]


async def coroutine(number, factor=2):
    await asyncio.sleep(0)
    return plain(number, factor)


def generator(number, factor=2):
    yield from plain(number, factor)


async def async_generator(number, factor=2):
    for item in await coroutine(number, factor):
        yield item


class Methods:
    def plain(self, number):
        return plain(number)

    async def coroutine(self, number):
        return await coroutine(number)

    def generator(self, number):
        yield from generator(number)

    async def async_generator(self, number):
        async for item in async_generator(number):
            yield item


def decorated_method(client, kind):
    return type("Decorated", (), {"method": client.function(getattr(Methods, kind.__name__))})().method


FORMS = {
    "function": lambda client, kind: kind,
    "decorated": lambda client, kind: client.function(kind),
    "method": lambda client, kind: getattr(Methods(), kind.__name__),
    "decorated method": decorated_method,
    "object": lambda client, kind: type("Callable", (), {"__call__": getattr(Methods, kind.__name__)})(),
    "partial": lambda client, kind: functools.partial(kind, factor=2),
    "decorated partial": lambda client, kind: client.function(functools.partial(kind, factor=2)),
    "partial of decorated": lambda client, kind: functools.partial(client.function(kind), factor=2),
}
KINDS = [plain, coroutine, generator, async_generator]
NUMBERS, EXPECTED = [1, 2, 3], [[2, 1], [4, 0], [6, 0]]


def called_locally(client, function, numbers):
    async def finished(value):
        if inspect.isasyncgen(value):
            return [item async for item in value]
        return await value if inspect.iscoroutine(value) else list(value)

    return [asyncio.run(finished(function(number))) for number in numbers]


def awaited(client, function, numbers):
    async def gathered():
        return await asyncio.gather(*(client.submit(function, number) for number in numbers))

    return asyncio.run(gathered())


def in_group(client, function, numbers, chunksize):
    client.map(function, numbers, chunksize=chunksize, name="kinds")
    return list(client.group("kinds").results(60))


def in_pipeline(client, function, numbers):
    return client.submit(list, [client.submit(function, client.submit(abs, each)) for each in numbers]).result(60)


WAYS = {
    "local": called_locally,
    "submit": lambda client, function, numbers: [client.submit(function, each).result(60) for each in numbers],
    "map": lambda client, function, numbers: list(client.map(function, numbers, timeout=60)),
    "chunks": lambda client, function, numbers: list(client.map(function, numbers, chunksize=2, timeout=60)),
    "group": functools.partial(in_group, chunksize=1),
    "group of chunks": functools.partial(in_group, chunksize=2),
    "pipeline": in_pipeline,
    "await": awaited,
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", KINDS)
def test_every_form_returns_its_result_and_raises_its_exception(client, kind, way):
    for form, make in FORMS.items():
        assert WAYS[way](client, make(client, kind), NUMBERS) == EXPECTED, form
    with pytest.raises(ZeroDivisionError):
        WAYS[way](client, kind, [0])


@pytest.mark.parametrize("kind", KINDS)
def test_a_task_can_call_every_form_in_every_way(client, kind):
    functions, ways = {form: make(client, kind) for form, make in FORMS.items()}, dict(WAYS)

    def parent(client):
        return {(form, way): ways[way](client, each, NUMBERS) for form, each in functions.items() for way in ways}

    assert client.submit(parent, client).result(60) == {(form, way): EXPECTED for form in FORMS for way in WAYS}


def test_every_kind_of_task_can_wait_for_a_child(client):
    child = client.function(coroutine)

    async def awaits(number):
        return await child.submit(number)

    def yields(number):
        yield from child.submit(number).result()

    async def awaits_and_yields(number):
        for item in await child.submit(number):
            yield item

    for parent in (awaits, yields, awaits_and_yields):
        assert client.submit(parent, 1).result(60) == EXPECTED[0]
        assert list(client.map(parent, NUMBERS, chunksize=3, timeout=60)) == EXPECTED


def test_a_coroutine_that_is_sent_with_each_call_advances_its_random_generator(client, monkeypatch):
    monkeypatch.setattr(registration, "REGISTERED_MAX", 0)
    numbers = random.Random(1)

    async def draw():
        return numbers.random()

    # Each of the two slots draws the same sequence.
    assert len({client.submit(draw).result(60) for _ in range(6)}) >= 3


def test_a_local_module_that_a_generator_imports_keeps_its_state(start, tmp_path, monkeypatch):
    (tmp_path / "counted_calls.py").write_text("calls = []\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)

    def count():
        import counted_calls

        counted_calls.calls.append(None)
        yield len(counted_calls.calls)

    with ringwise.Client(start(workers=1).url) as client:
        assert [client.submit(count).result(60) for _ in range(3)] == [[1], [2], [3]]
    assert "counted_calls" not in sys.modules
