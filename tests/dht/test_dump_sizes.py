"""A dump is about as small as that of Redis, and every server loads its compressed forms. With `-s`, the sizes are printed."""

import subprocess

import pytest
from support.programs import DHT
from support.redis_server import installed
from support.resp import Error, Wire
from support.timeouts import WAIT_SECONDS_MAX

from dht.contents import ask_all
from dht.documents import Documents
from dht.volumes import Volume


def spread(keys, items, command, arguments):
    return [[command, f"key:{key}", *arguments(item)] for key in range(keys) for item in range(items)]


KINDS = {
    "rows": lambda new: spread(2000, 1, "SET", lambda _: [new.page(1)]),
    "pages": lambda new: spread(100, 1, "SET", lambda _: [new.page(25)]),
    "large strings": lambda new: spread(2, 1, "SET", lambda _: [new.page(8000)]),
    "rows with random tokens": lambda new: spread(500, 1, "SET", lambda _: [new.randbytes(300).hex() + new.page(5)]),
    "random bytes": lambda new: [["SET", size, new.randbytes(size)] for size in (10, 1000, 1_000_000)],
    "counters": lambda new: spread(2000, 1, "SET", lambda _: [new.randrange(10**9)]),
    "small hashes": lambda new: spread(500, 8, "HSET", lambda n: [f"field:{n}", new.choice([new.event(), 10**n])]),
    "hashes of events": lambda new: spread(10, 400, "HSET", lambda n: [n, new.event()]),
    "large hash": lambda new: spread(1, 2000, "HSET", lambda n: [n, new.page(3)]),
    "short lists": lambda new: spread(500, 4, "RPUSH", lambda _: [new.page(1)]),
    "long list": lambda new: spread(1, 10_000, "RPUSH", lambda _: [new.event()]),
    "list of integers": lambda new: spread(1, 10_000, "RPUSH", lambda n: [1_700_000_000_000 + n]),
    "sets of pages": lambda new: spread(10, 50, "SADD", lambda _: [new.page(5)]),
    "sets of integers": lambda new: spread(20, 200, "SADD", lambda _: [new.randrange(30_000)]),
    "small sorted sets": lambda new: spread(50, 50, "ZADD", lambda n: [n / 4, new.event()]),
    "large sorted set": lambda new: spread(1, 2000, "ZADD", lambda _: [new.random(), new.page(3)]),
    "stream": lambda new: spread(1, 4000, "XADD", lambda n: [f"{1000 * n + 1}-0", "n", n, "json", new.page(1)]),
}


def send(volume, commands):
    with Wire(volume.resp) as wire:
        for start in range(0, len(commands), 500):
            replies = ask_all(wire, commands[start : start + 500])
            assert [reply for reply in replies if isinstance(reply, Error)] == []
    return volume


def dump_size(volume, commands):
    return send(volume, [["FLUSHALL"], *commands]).save().dump.stat().st_size


def test_a_dump_is_at_most_a_fifth_larger_than_that_of_redis(tmp_path):
    volumes = [
        Volume(tmp_path / "dht", "--save", "").start(),
        Volume(tmp_path / "redis", "--save", "").start(installed()),
    ]
    ratios = {}
    for kind, generate in KINDS.items():
        commands = generate(Documents())
        ours, theirs = (dump_size(volume, commands) for volume in volumes)
        ratios[kind] = ours / theirs
        print(f"{kind:25}{ours:9}{theirs:9}{ratios[kind]:6.2f}")
    assert max(ratios.values()) <= 1.2, ratios


def awkward_values(new):
    """Returns commands for the limits of each compressed form."""
    integers = [sign * 2**bits + step for bits in (0, 7, 12, 15, 23, 31, 62) for sign in (1, -1) for step in (-1, 0)]
    words = [*integers, "", "-0", "007", 2**63, "x" * 64]
    lengths = [63, 4095, 8192, 16_377, 16_378, 16_379, 1 << 18, (1 << 18) + 1, 2_097_146, 1]
    scores = ["-inf", -1e300, -1.5, 0, 1e-300, 0.1, 2**53 + 2, 2**63, "inf"]
    return [
        *(["SET", word, word, "PXAT", 2**42] for word in words),
        *(["SADD", f"set:{number}", number, 1] for number in integers),
        ["SADD", "set", *words],
        ["RPUSH", "list", *words, *("e" * length for length in lengths), new.randbytes(300_000)],
        ["HSET", "hash", *(each for word in words for each in (word, word))],
        ["ZADD", "scores", *(each for score in scores for each in (score, f"m{score}"))],
        ["ZADD", "ties", *(each for word in words for each in (1, word))],
        ["SET", "name" * 10_000, new.page(2000).encode() + new.randbytes(600_000)],
        *(["XADD", "stream", f"{n + 1}-1", "number", number] for n, number in enumerate(integers)),
        ["XGROUP", "CREATE", "stream", "group" * 9, 0],
        ["XREADGROUP", "GROUP", "group" * 9, 12345, "COUNT", 3, "STREAMS", "stream", ">"],
    ]


def test_every_server_loads_a_compressed_dump(tmp_path, reference):
    new = Documents()
    commands = [[name, f"{kind}:{key}", *rest] for kind in KINDS for name, key, *rest in KINDS[kind](new)]
    volume = Volume(tmp_path, "--appendonly", "yes", own_options=["--spread", "always"]).start()
    expected = send(volume, commands + awkward_values(new)).contents()
    volume.save().stop()
    if reference.program == installed():
        subprocess.run(["redis-check-rdb", volume.dump], check=True, timeout=WAIT_SECONDS_MAX)
    for program, settings in [(DHT, []), (reference.program, ["--sanitize-dump-payload", "yes"])]:
        loaded = Volume(tmp_path / "loaded", *settings, "--save", "")
        loaded.dump.write_bytes(volume.dump.read_bytes())
        assert loaded.start(program).contents() == expected
        loaded.kill()
    assert volume.start(reference.program).contents() == expected
    # A search relies on the order within a block, and on the encoding of integers.
    questions = [["SISMEMBER", "set:-32769", -32769], ["HEXISTS", "hash", 2**23], ["ZRANK", "scores", "m0.1"]]
    with Wire(volume.resp) as wire:
        assert ask_all(wire, [*questions, ["LREM", "list", 0, "e" * 16_378]]) == [1, 1, 5, 1]


def test_the_types_of_newer_servers_are_compressed(tmp_path, redis_8_8):
    page = Documents().page(25)
    commands = [["HSET", "hash", "a", page, "b", 1], ["HPEXPIREAT", "hash", 2**42, "FIELDS", 1, "a"]]
    commands += [["XADD", "stream", "IDMP", "producer", n, "*", "json", page] for n in range(2)]
    commands += [["XGROUP", "CREATE", "stream", "g", 0], ["XREADGROUP", "GROUP", "g", "c", "STREAMS", "stream", ">"]]
    volume = send(Volume(tmp_path).start(), commands)
    expected = volume.contents()
    assert volume.stop().dump.stat().st_size < 2 * len(page)
    assert volume.start(redis_8_8).contents() == expected
    assert volume.ask("HPEXPIRETIME", "hash", "FIELDS", 2, "a", "b") == [2**42, -1]


@pytest.mark.parametrize("is_redis", [False, True], ids=["dht", "redis"])
def test_rdbcompression_can_be_turned_off_and_on(tmp_path, is_redis):
    page = Documents().page(25).encode()
    volume = Volume(tmp_path, "--rdbcompression", "no").start(installed() if is_redis else DHT)
    assert page in volume.write("SET", "key", page).save().dump.read_bytes()
    assert volume.ask("CONFIG", "GET", "rdbcompression") == [b"rdbcompression", b"no"]
    assert volume.write("CONFIG", "SET", "rdbcompression", "yes").save().dump.stat().st_size < len(page) / 2
    assert "no effect" not in volume.log()
