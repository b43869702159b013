"""Tests that Redis and Valkey load dht's DUMP payloads, its exports, and the files that `redis-cli --rdb` downloads."""

import contextlib
import os
import pathlib
import subprocess
import tempfile

import pytest
from support.programs import DHT
from support.redis_server import Redis, installed
from support.resp import Error, Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.contents import ask_all as ask_all_unchecked
from dht.server import Server

FUTURE_MS = 33_333_333_333_333
DATABASES = [0, 3]
LARGE = 3000
# The lengths at which an encoding of the RDB format or of a listpack changes. test_dump_lengths.py has more of them.
LENGTHS = [0, 63, 64, 125, 126, 4095, 4096, 16_377, 16_379, 16_383, 16_384, 70_000]
NUMBERS = [0, 127, 128, -1, 4095, 4096, -4096, -4097, 2**31, -(2**31) - 1, 2**62, -(2**63), "007"]
SCORES = ["inf", "-inf", "1e300", "5e-324", "0.1", "-2.5", "9007199254740993", "0"]
REPLCONF = ["REPLCONF", "capa", "eof", "rdb-only", 1]


def requests(has_field_expiries):
    """Yields requests that create small and large values of every type."""
    words = [*(b"x" * length for length in LENGTHS), *NUMBERS, b"\r\n\0\xff"]
    many = [f"element {number:030}" for number in range(LARGE)]
    for database in DATABASES:
        yield ["SELECT", database]
        yield from (["SET", f"string {index}", word] for index, word in enumerate(words))
        for size, elements in {"small": NUMBERS[:-1], "mixed": words, "large": many}.items():
            yield ["RPUSH", f"list {size}", *elements]
            yield ["SADD", f"set {size}", *elements]
            yield ["HSET", f"hash {size}", *(word for element in elements for word in (element, element))]
            pairs = zip(SCORES * LARGE, elements)
            yield ["ZADD", f"zset {size}", *(word for pair in pairs for word in pair)]
            if has_field_expiries and database > 0:
                yield ["HPEXPIREAT", f"hash {size}", FUTURE_MS, "FIELDS", 2, *elements[:2]]
                yield ["HPEXPIREAT", f"hash {size}", FUTURE_MS + 70_000, "FIELDS", 1, elements[2]]
            if database > 0 or size != "large":
                yield from stream_requests(f"stream {size}", elements)
        yield ["XGROUP", "CREATE", "stream empty", "group", "$", "MKSTREAM"]
        yield from stream_requests("stream emptied", NUMBERS)
        yield ["XTRIM", "stream emptied", "MAXLEN", 0]
        yield ["XADD", "stream extreme", "0-7", "a", 1]
        yield ["XADD", "stream extreme", f"{2**64 - 1}-{2**64 - 1}", "a", 1]
        yield from (["PEXPIREAT", key, FUTURE_MS] for key in ["string 1", "string 12", "set small", "stream mixed"])
        yield ["PEXPIREAT", "list large", FUTURE_MS]


def stream_requests(key, values):
    """Yields requests that create a stream with consumer groups.

    Some pending entries refer to stream entries that were trimmed or deleted, and one consumer has no pending entries.
    """
    for index, value in enumerate(values):
        fields = ["field", value] if index % 5 else ["other", index, value, ""]
        yield ["XADD", key, f"{index + 1}-{index % 3}", *fields]
    yield ["XGROUP", "CREATE", key, "idle", "$"]
    yield ["XGROUP", "CREATE", key, "busy", 0]
    yield ["XGROUP", "CREATECONSUMER", key, "busy", "absent"]
    yield ["XREADGROUP", "GROUP", "busy", "first", "COUNT", 5, "STREAMS", key, ">"]
    yield ["XREADGROUP", "GROUP", "busy", "second", "COUNT", len(values) // 8 + 1, "STREAMS", key, ">"]
    yield ["XCLAIM", key, "busy", "second", 0, "4-0", "RETRYCOUNT", 300, "TIME", 1234]
    yield ["XTRIM", key, "MINID", 3]
    if len(values) % 2 == 0:
        yield ["XDEL", key, "5-1"]


def ask_all(wire, commands):
    commands = list(commands)
    replies = ask_all_unchecked(wire, commands)
    errors = [(words[:2], reply) for words, reply in zip(commands, replies) if isinstance(reply, Error)]
    assert not errors, errors[:3]
    return replies


def fill(server, has_field_expiries=False):
    with Wire(server.resp) as wire:
        ask_all(wire, requests(has_field_expiries))
    return contents(server)


def contents(server):
    """Returns the type, the expiry and the value of every key."""
    found = {}
    with Wire(server.resp) as wire:
        for database in DATABASES:
            for key in ask_all(wire, [["SELECT", database], ["KEYS", "*"]])[1]:
                kind, expiry = ask_all(wire, [["TYPE", key], ["PEXPIRETIME", key]])
                found[database, key] = (kind, expiry, read_value(wire, kind, key))
    return found


def read_value(wire, kind, key):
    def ask(name, *words):
        return decoded(wire.ask(name, key, *words))

    match kind:
        case b"string":
            return ask("GET")
        case b"list":
            return ask("LRANGE", 0, -1)
        case b"set":
            return sorted(ask("SMEMBERS"))
        case b"zset":
            return [(member, float(score)) for member, score in as_map(ask("ZRANGE", 0, -1, "WITHSCORES")).items()]
        case b"hash":
            fields = as_map(ask("HGETALL"))
            expiries = ask("HPEXPIRETIME", "FIELDS", len(fields), *fields)
            expiries = [-1] * len(fields) if isinstance(expiries, Error) else expiries
            return {name: (value, expiry) for (name, value), expiry in zip(fields.items(), expiries)}
    return read_stream(wire, key)


def read_stream(wire, key):
    info = as_map(decoded(wire.ask("XINFO", "STREAM", key, "FULL", "COUNT", 0)))
    assert decoded(wire.ask("XREVRANGE", key, "+", "-")) == info[b"entries"][::-1], key
    names = [b"length", b"last-generated-id", b"max-deleted-entry-id", b"entries-added", b"entries"]
    return [info[name] for name in names], [describe_group(as_map(group)) for group in info[b"groups"]]


def describe_group(group):
    """Returns the properties of a consumer group that must survive an export.

    Delivery times are included only for the first 100 pending entries. For later entries, an export that scans
    computes the delivery time from the idle time, so the result is not exact.
    """
    pending = [row if index < 100 else [*row[:2], row[3]] for index, row in enumerate(group[b"pending"])]
    consumers = [(consumer[b"name"], consumer[b"pel-count"]) for consumer in map(as_map, group[b"consumers"])]
    return group[b"name"], group[b"last-delivered-id"], group[b"entries-read"], pending, consumers


def as_map(words):
    return dict(zip(words[::2], words[1::2]))


def check_equal(server, expected, source):
    found = contents(server)
    different = [key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key)]
    assert not different, f"{source}: {different[:5]}"


def output_of(*command, data=b""):
    done = subprocess.run([*map(str, command)], check=False, input=data, capture_output=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 0, (command, done.stderr, done.stdout[-300:])
    return done.stdout


def export(source, *options):
    return output_of(DHT, "export", *options, source if isinstance(source, str) else place(source))


def place(server):
    return "{}:{}".format(*server.resp)


def check_file(file, program, expected):
    with tempfile.TemporaryDirectory() as directory:
        pathlib.Path(directory, "dump.rdb").write_bytes(file)
        with Redis(program, dir=directory, sanitize_dump_payload="yes") as server:
            check_equal(server, expected, program)


def check_commands(commands, server, expected):
    with server:
        output_of("redis-cli", "-p", server.resp[1], "--pipe", data=commands)
        check_equal(server, expected, getattr(server, "program", "dht"))


@contextlib.contextmanager
def filled(has_field_expiries):
    with Server() as server:
        yield server, fill(server, has_field_expiries)


@pytest.fixture(scope="module")
def plain():
    """A dht that the tests only read, and its contents."""
    with filled(has_field_expiries=False) as source:
        yield source


@pytest.fixture(scope="module")
def with_field_expiries():
    """Like `plain`, but some fields of hashes have an expiry."""
    with filled(has_field_expiries=True) as source:
        yield source


def test_every_server_restores_the_payloads_of_dump(reference, plain, with_field_expiries):
    reads_field_expiries = reference.version >= (7, 4) and "valkey" not in str(reference)
    for source, expected in [plain, with_field_expiries] if reads_field_expiries else [plain]:
        restores = []
        with Wire(source.resp) as wire:
            for (database, key), (_, expiry, _) in expected.items():
                _, payload = ask_all(wire, [["SELECT", database], ["DUMP", key]])
                restores += [["SELECT", database], ["RESTORE", key, max(expiry, 0), payload, "ABSTTL"]]
        with Redis(reference.program, sanitize_dump_payload="yes") as target, Wire(target.resp) as wire:
            ask_all(wire, restores)
            check_equal(target, expected, reference)


def test_every_server_loads_the_rdb_file_that_its_cli_downloads_from_dht(reference, plain, tmp_path):
    source, expected = plain
    program = pathlib.Path(reference.program)
    client = [program.with_name(program.name.replace("server", "cli")), "-p", source.resp[1]]
    output_of(*client, "--rdb", tmp_path / "dump.rdb")
    check_file((tmp_path / "dump.rdb").read_bytes(), reference.program, expected)


def test_redis_cli_writes_the_keys_or_only_the_functions_to_its_output(plain):
    source, expected = plain
    client = ["redis-cli", "-p", source.resp[1]]
    check_file(output_of(*client, "--rdb", "-"), installed(), expected)
    check_file(output_of(*client, "--functions-rdb", "-"), installed(), {})


@pytest.mark.parametrize("has_field_expiries", [False, True])
def test_exports_of_a_server_and_of_its_directory_have_all_keys(has_field_expiries, tmp_path, request):
    program = request.getfixturevalue("redis_7_4") if has_field_expiries else installed()
    with Server("--data", tmp_path) as source:
        expected = fill(source, has_field_expiries)
        check_commands(export(source, "--scan"), Server(), expected)
        exports = [(export(source), export(source, "--rdb"))]
    exports.append((export(str(tmp_path)), export(str(tmp_path), "--rdb")))
    for commands, file in exports:
        for data in (commands, file):
            with Server() as target:
                output_of(DHT, "import", "-", "--to", place(target), data=data)
                check_equal(target, expected, "dht import")
        check_commands(commands, Redis(program), expected)
        check_file(file, program, expected)


def test_redis_and_valkey_are_exported(reference):
    # The servers use both forms of the transfer. Without diskless sync, the server saves the RDB file first and
    # announces its length. With diskless sync, the server ends the file with a marker instead.
    is_diskless = reference.version[0] == 8 or reference.version < (7, 4)
    with Redis(
        reference.program, repl_diskless_sync="yes" if is_diskless else "no", repl_diskless_sync_delay=0
    ) as source:
        expected = fill(source, reference.version >= (7, 4))
        if is_diskless:
            check_commands(export(source), Server(), expected)
        else:
            # The snapshot would replace the server's dump.rdb, which only `--rdb` may do.
            done = subprocess.run(
                [DHT, "export", place(source)], check=False, capture_output=True, timeout=WAIT_SECONDS_MAX
            )
            assert (done.returncode, done.stdout) == (5, b"") and b"--scan" in done.stderr
        check_commands(export(source, "--scan"), Server(), expected)
        check_file(export(source, "--rdb"), reference.program, expected)


def begin_sync(server):
    """Returns a connection whose export has begun, and the mark that ends the file."""
    wire = Wire(server.resp)
    ask_all(wire, [REPLCONF])
    wire.send(b"SYNC\r\n")
    end = wire.line_end(0)
    line, wire.start = bytes(wire.received[: end - 2]), end
    return wire, line.removeprefix(b"$EOF:")


def begin_sync_if_accepted(server):
    wire, line = begin_sync(server)
    return wire.socket.close() if line.startswith(b"-") else (wire, line)


def test_a_slow_reader_gets_the_data_of_one_moment_while_writes_and_snapshots_go_on(redis_7_4):
    with tempfile.TemporaryDirectory() as data, Server("--data", data) as source, Wire(source.resp) as wire:
        # These values exceed the buffers of the connection, so the export has to wait for the reader.
        ask_all(wire, (["SET", f"filler {number}", b"x" * 30_000] for number in range(600)))
        expected = fill(source)
        reader, mark = begin_sync(source)
        changes = [["APPEND", f"filler {number}", "!"] for number in range(0, 600, 3)]
        changes += [["APPEND", "string 12", "!"], ["SADD", "set large", "new"], ["DEL", "zset large"], ["SAVE"]]
        ask_all(wire, [*changes, ["SWAPDB", 0, 3], ["LPOP", "list large"], ["BGSAVE"], ["FLUSHALL"], ["SET", "new", 1]])
        with reader:
            file = reader.until_closed()
        assert file.endswith(mark)
        check_file(file.removesuffix(mark), redis_7_4, expected)


def test_closed_exports_free_their_slots_and_open_exports_do_not_delay_shutdown():
    with Server() as source, Wire(source.resp) as wire:
        ask_all(wire, (["SET", number, b"x" * 30_000] for number in range(600)))
        readers = [begin_sync(source) for _ in range(5)]
        assert [line.startswith(b"-ERR too many") for _, line in readers] == [False] * 4 + [True]
        readers[0][0].socket.close()
        readers.append(until(lambda: begin_sync_if_accepted(source), "the export of a closed connection to end"))
    for reader, _ in readers:
        reader.socket.close()


def test_writes_to_one_slot_may_fill_the_whole_backlog(monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "8")
    with Server() as source, Wire(source.resp) as wire:
        writes = [["SET", f"{{tag}}{number}", b"x" * 30_000] for number in range(900)]
        ask_all(wire, [["CONFIG", "SET", "client-output-buffer-limit", "replica 64mb 0 0"], *writes])
        reader, mark = begin_sync(source)
        ask_all(wire, writes)
        with reader:
            assert reader.until_closed().endswith(mark)


def test_a_reader_that_falls_too_far_behind_the_writes_is_closed():
    core = str(min(os.sched_getaffinity(0)))
    with Server("--cores", core) as source, Wire(source.resp) as wire:
        writes = [["SET", number, b"x" * 30_000] for number in range(900)]
        ask_all(wire, [["CONFIG", "SET", "client-output-buffer-limit", "replica 8mb 0 0"], *writes])
        reader, mark = begin_sync(source)
        ask_all(wire, writes)
        with reader:
            received = reader.until_closed()
        assert not received.endswith((mark, b"(and did not close)"))
