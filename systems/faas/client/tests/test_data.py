"""Large arguments and results."""

import random

import pytest
import ringwise
from ringwise import data

numpy = pytest.importorskip("numpy")


def describe(array, text, more):
    return type(array).__name__, array.shape, float(array.sum()), len(text), more


def stretch(size):
    import numpy

    return numpy.ones(size), b"a" * size, bytes(size)


def test_large_parts_list_buffers_first_and_then_bytes_in_reverse_order():
    arrays = [numpy.full(1 << 17, number) for number in range(2)]
    texts = [bytes([number]) * (1 << 20) for number in range(3)]
    value = [texts[0], arrays[0], texts[1], "small", b"small", arrays[1], texts[2], texts[0]]
    payload, contents = data.dumps(value)
    assert len(payload) < 2000
    assert [bytes(each[:1]) for each in contents[2:]] == [b"\2", b"\1", b"\0"]
    loaded = data.loads(payload, [bytearray(each) for each in contents])
    assert loaded[0] == texts[0] and loaded[7] == texts[0] and loaded[2] == texts[1] and loaded[6] == texts[2]
    assert (loaded[1] == arrays[0]).all() and (loaded[5] == arrays[1]).all() and loaded[3:5] == ["small", b"small"]
    loaded[1][0] = 7  # The loaded array is writable.


def test_large_arguments_and_results(client):
    array = numpy.arange(400_000.0)
    text = bytes(random.Random(1).choices(range(256), k=1_500_000))
    expected = ("ndarray", (400_000,), float(array.sum()), len(text))
    assert list(client.map(describe, [array] * 5, [text] * 5, range(5))) == [(*expected, n) for n in range(5)]
    ones, letters, zeros = client.submit(stretch, 1_200_000).result(60)
    assert ones.sum() == 1_200_000 and letters == b"a" * 1_200_000 and zeros == bytes(1_200_000)


def test_a_large_list_of_small_items_is_sent_as_separate_data(service):
    words = [f"{n:01000}" for n in range(40_000)]
    client = ringwise.Client(service.url)
    array, text, more = client.submit(lambda *values: values, numpy.ones(200_000), "a" * (1 << 20), words).result(60)
    assert array.sum() == 200_000 and len(text) == 1 << 20 and more == words
    array[0] = 7  # The returned array is writable.


def test_arguments_are_captured_at_submission(client):
    array = numpy.zeros(200_000)
    futures = []
    for number in range(4):
        array[0] = number
        futures.append(client.submit(numpy.sum, array))
    assert [future.result(60) for future in futures] == [0, 1, 2, 3]
