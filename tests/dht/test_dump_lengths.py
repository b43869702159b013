"""Redis and Valkey load every encoding of a dump at the boundaries of its lengths, even if they check each byte."""

import random

import pytest
from support.programs import DHT
from support.resp import Wire

from dht.contents import ask_all
from dht.volumes import Volume
from dht.workload import data_of, run


def around(*boundaries):
    return sorted({boundary + step for boundary in boundaries for step in (-1, 0, 1)})


# The length of an element of a listpack includes a header of 2 or 5 bytes. The other boundaries are those of RDB's
# lengths, of LZF's literals and matches, of a list's nodes, and of the blocks in which long strings are compressed.
LENGTHS = around(1, 20, 32, 64, 127 - 2, 264, 4096, 8192, 2**14 - 1 - 5, 2**14, 2**16, 2**18, 2**21 - 1 - 5)
# Before Redis 8.8 and Valkey 9.1, a stream has another encoding for these, and no bytes are valid in both.
CHANGED_LENGTHS = [2**14 - 1 - 5, 2**21 - 1 - 5]
COUNTS = around(64, 100, 128, 512)
NUMBERS = around(*(sign * 2**bits for bits in (0, 7, 12, 15, 23, 31, 63) for sign in (1, -1)))


def values_with(name, word):
    """Returns commands that put `word` into every place of every type but streams, between other elements."""
    return [
        ["SET", f"string {name}", word],
        ["RPUSH", f"list {name}", "a", word, "z"],
        ["SADD", f"set {name}", 1, word],
        ["HSET", f"hash {name}", "a", word, word, "z"],
        ["ZADD", f"zset {name}", 1, "a", 2, word, 3, "z"],
    ]


def stream_with(name, word):
    key = f"stream {name}"
    return [["XADD", key, "1-1", word, "a"], ["XADD", key, "2-1", "a", word], ["XADD", key, "3-1", "a", "z"]]


def commands(has_new_listpacks):
    source = random.Random(0)
    for length in LENGTHS:
        for kind, word in {"text": b"x" * length, "noise": source.randbytes(length)}.items():
            if kind == "text" or length < 2**16:
                values = values_with(f"{kind} {length}", word)
                # Only lists and streams have long elements in listpacks.
                yield from values if length < 2**16 else values[:2]
                if has_new_listpacks or length not in CHANGED_LENGTHS:
                    yield from stream_with(f"{kind} {length}", word)
    for number in NUMBERS:
        yield from values_with(number, number) + stream_with(number, number)
    for count in COUNTS:
        elements = range(count)
        yield from ([name, f"{name} {count}", *elements] for name in ("RPUSH", "SADD"))
        yield from ([name, f"{name} {count}", *(n // 2 for n in range(2 * count))] for name in ("HSET", "ZADD"))
    yield from (["RPUSH", f"long list {count}", *[0] * count] for count in around(2**14))
    # The header of a listpack counts at most 65,534 elements. This node has 10 of them besides the fields and values.
    for count in (2**15 - 6, 2**15 - 5):
        yield ["XADD", f"wide stream {count}", "1-1", *range(2 * count)]


@pytest.mark.parametrize("compression", ["yes", "no"])
def test_every_server_loads_values_of_every_length(tmp_path, reference, compression):
    volume = Volume(tmp_path, "--save", "", "--rdbcompression", compression).start()
    run(volume.resp, list(commands(has_new_listpacks=reference.version >= (8, 8))))
    expected = data_of(volume.resp)
    volume.save().kill()
    loaded = Volume(tmp_path / "loaded", "--save", "", "--sanitize-dump-payload", "yes")
    loaded.dump.write_bytes(volume.dump.read_bytes())
    for program in [reference.program, *[DHT] * (reference.version == (8, 8))]:
        with loaded.start(program).process, Wire(loaded.resp) as wire:
            found = data_of(loaded.resp)
            assert [key for key in expected | found if expected.get(key) != found.get(key)] == []
            # Only a read from the end uses the length behind each element.
            streams = [key for _, key in filter(lambda key: key != "libraries", found) if key.startswith(b"stream")]
            backwards = ask_all(wire, [["XREVRANGE", key, "+", "-"] for key in streams])
            assert all(entries[::-1] == found["0", key][2][0] for key, entries in zip(streams, backwards))
