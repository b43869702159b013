"""Tests that `dht import` produces the same keys as a Redis or Valkey server that loads the same files.

The import must also report the keys that it skips because dht does not support their types.

The server is the installed redis-server. With --full, every version of Redis and Valkey is used.

To create the files, the test sends random commands for every data type. The commands work on a small group of keys at a
time, so they often replace, rename and expire each other's keys.
"""

import collections
import os
import pathlib
import random
import re
import subprocess
import tempfile
import time

import pytest
from support.ports import free_ports
from support.programs import DHT
from support.redis_server import Redis, installed
from support.reference_servers import references
from support.resp import Error, Wire, decoded, encoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.contents import READ, ask_all, ask_each, comparable, read_hashes
from dht.server import Server

SEED = int(os.environ.get("SEED", "1"))
DATABASES = range(3)
GROUPS = 600
COMMANDS_PER_GROUP = 15
# A key's time to live is either very long or at most this long. Keys with a short one have expired by the time the
# contents are compared.
BRIEF_MS = 300
UNSUPPORTED = (b"array", b"vectorset")

# In these templates, `Workload.argument` replaces lower-case words such as `key` and `text` with random values. Some
# commands exist only in newer servers. The other servers reject them, which does no harm.
#
# Each BITFIELD begins with a write that succeeds, because otherwise Redis could create the key without writing the
# command to its log. SORT is never given both BY and ALPHA, because set members with equal weights would then stay in
# the unpredictable order of the set's hash table.
STRING_COMMANDS = """
SET key text; SET key number; SET key text NX; SET key text XX GET; SET key number KEEPTTL; SET key text PX span;
SET key number IFEQ number; SET key number IFNE number KEEPTTL; SET key text IFDNE 0000000000000000; SETNX key number;
PSETEX key span number; GETSET key text; GETDEL key; GETEX key PX span; GETEX key PERSIST; MSET key text key number;
MSETNX key text key number; MSETEX 2 key text key number PX span; MSETEX 1 key text XX KEEPTTL; MSETEX 1 key text NX;
APPEND key text; APPEND key number; SETRANGE key offset text; INCR key; DECR key; INCRBY key large; DECRBY key number;
INCRBYFLOAT key 0.1; INCREX key BYINT 3 PX span; DELEX key IFNE number; DELIFEQ key number; SETBIT key offset bit;
BITOP operator key key key key; BITOP NOT key key;
BITFIELD key INCRBY u2 0 1 OVERFLOW overflow INCRBY field offset large;
BITFIELD key INCRBY u2 0 1 GET u8 0 OVERFLOW overflow SET field #3 number INCRBY field offset number;
DEL key key; UNLINK key; PEXPIRE key span; PEXPIRE key span condition; PERSIST key; RENAME key key; RENAMENX key key;
COPY key key; COPY key key DB database REPLACE; MOVE key database; SELECT database; RESTORE key span payload REPLACE;
EVAL redis.call('incr',KEYS[1])redis.call('append',KEYS[2],'0') 2 key key
"""
LIST_COMMANDS = """
RPUSH key number number number text; LPUSH key number number; RPUSH key name name name; LPUSHX key number;
RPUSHX key text; LPOP key; RPOP key 2; LMPOP 2 key key end COUNT 2; LMOVE key key end end; RPOPLPUSH key key;
LTRIM key index index; LSET key index text; LREM key index number; LREM key index text; LINSERT key side number text;
SORT key order STORE key; SORT key ALPHA order LIMIT index index STORE key; SORT key BY STORE order STORE key;
SORT key BY pattern order GET # GET pattern STORE key
"""
HASH_COMMANDS = """
HSET key name text name number; HMSET key name number name number; HSETNX key name text; HDEL key name name;
HINCRBY key name large; HINCRBYFLOAT key name 0.1; HPEXPIRE key span FIELDS 2 name name; HPERSIST key FIELDS 1 name;
HPEXPIRE key span condition FIELDS 2 name name; HEXPIREAT key 1 FIELDS 1 name; HGETDEL key FIELDS 1 name;
HSETEX key PX span FIELDS 1 name text; HSETEX key FNX PX span FIELDS 2 name text name number;
HSETEX key FXX KEEPTTL FIELDS 1 name number; HGETEX key PX span FIELDS 1 name; HGETEX key PERSIST FIELDS 1 name
"""
OTHER_COMMANDS = """
SADD key number; ZADD key 1 number; XADD key * f text; PFADD key name; PFCOUNT key; ARSET key 0 text; ARDEL key 0;
VADD key VALUES 2 1 2 e; VREM key e
"""
SET_COMMANDS = """
SADD key number number; SADD key name text; SPOP key; SMOVE key key number; SINTERSTORE key key key; SREM key name;
SUNIONSTORE key key key
"""
SORTED_SET_COMMANDS = """
ZADD key number name large text; ZINCRBY key 0.1 name; ZPOPMIN key; ZUNIONSTORE key 2 key key; ZRANGESTORE key key 0 1;
ZREMRANGEBYRANK key index index; GEOADD key 1 1 here; GEORADIUS key 1 1 5 KM STORE key
"""
STREAM_COMMANDS = """
XADD key * f text; XADD key MAXLEN 2 * name number; XADD key IDMP p name * f text; XGROUP CREATE key g 0 MKSTREAM;
XREADGROUP GROUP g name COUNT 1 STREAMS key >; XTRIM key MAXLEN 1; XAUTOCLAIM key g name 0 0; XGROUP DELCONSUMER key g a;
XADD key id f 1; XDELEX key policy IDS 2 1-0 70000-0; XACKDEL key g policy IDS 2 0-1 1-0;
XTRIM key MAXLEN 2 policy; XADD key MAXLEN ~ 1 LIMIT 100 * f text; XTRIM key MINID ~ 1 LIMIT 100
"""


class Workload:
    def __init__(self, seed, payloads):
        self.random = random.Random(seed)
        self.payloads = payloads
        # Each group of keys prefers one type. Otherwise, most commands on collections would find a string.
        mixes = [[STRING_COMMANDS] * 2, [LIST_COMMANDS] * 12, [HASH_COMMANDS] * 12]
        mixes += [[SET_COMMANDS] * 30, [SORTED_SET_COMMANDS] * 30, [STREAM_COMMANDS] * 60]
        mixes = [";".join([*mix, STRING_COMMANDS, LIST_COMMANDS, HASH_COMMANDS, OTHER_COMMANDS]) for mix in mixes]
        self.templates = [[each.split() for each in mix.split(";")] for mix in mixes]

    def argument(self, word, group):
        pick = self.random.choice
        choices = {
            "key": lambda: f"{group}:{pick('abcd')}",
            "text": lambda: pick([b"", b"\r\n\0\xff", b"ab" * 200, self.random.randbytes(pick([3, 200]))]),
            "number": lambda: pick([0, 1, -7, 70000]),
            "large": lambda: pick([1, -1, 200, -200, 2**62, 2**63 - 1, -(2**63)]),
            "span": lambda: pick([1, BRIEF_MS, self.random.randrange(10**8, 10**9)]),
            "offset": lambda: pick([0, 1, 7, 13, 500]),
            "bit": lambda: pick([0, 1]),
            "field": lambda: pick(["u1", "u8", "u63", "i1", "i5", "i16", "i64"]),
            "overflow": lambda: pick(["WRAP", "SAT", "FAIL"]),
            "operator": lambda: pick(["AND", "OR", "XOR", "DIFF", "DIFF1", "ANDOR", "ONE"]),
            "condition": lambda: pick(["NX", "XX", "GT", "LT"]),
            "database": lambda: pick(DATABASES),
            "name": lambda: pick("abc"),
            "index": lambda: pick([-9, -2, -1, 0, 1, 2, 9]),
            "end": lambda: pick(["LEFT", "RIGHT"]),
            "side": lambda: pick(["BEFORE", "AFTER"]),
            "order": lambda: pick(["ASC", "DESC"]),
            "pattern": lambda: f"{group}:*{pick(['', '->a'])}",
            "id": lambda: pick(["0-1", "1-0", "70000-0"]),
            "policy": lambda: pick(["KEEPREF", "DELREF", "ACKED"]),
            "payload": lambda: pick(self.payloads),
        }
        return choices[word]() if word in choices else word

    def commands(self, groups):
        for group in groups:
            is_transaction = self.random.random() < 0.2
            yield ["MULTI"] if is_transaction else ["SWAPDB", *self.random.choices(DATABASES, k=2)]
            for template in self.random.choices(self.templates[group % len(self.templates)], k=COMMANDS_PER_GROUP):
                yield [self.argument(word, group) for word in template]
            if is_transaction:
                yield ["EXEC"]


def contents(server):
    """Returns a map from each key to its type, value and expiry, and the number of keys of types that dht lacks."""
    values, unsupported = {}, 0
    with Wire(server.resp) as wire:
        for database in DATABASES:
            _, keys = ask_all(wire, [["SELECT", database], ["KEYS", "*"]])
            expiries = dict(zip(keys, ask_each(wire, "PEXPIRETIME", keys)))
            by_type = collections.defaultdict(list)
            for key, kind in zip(keys, ask_each(wire, "TYPE", keys)):
                by_type[kind].append(key)
            unsupported += sum(len(by_type[kind]) for kind in UNSUPPORTED)
            for key, value in read_hashes(wire, by_type[b"hash"]):
                values[database, key] = b"hash", value, expiries[key]
            for kind, (command, *arguments) in READ.items():
                for key, value in zip(by_type[kind], ask_each(wire, command, by_type[kind], *arguments)):
                    values[database, key] = kind, comparable(wire, kind, key, value), expiries[key]
    return values, unsupported


def fill(server, seed):
    """Writes to every group of keys before a rewrite of the append-only file, and again after it."""
    with Wire(server.resp) as wire:
        ask_all(wire, [["MSET", "a", "xy" * 99, "b", 5], ["RPUSH", "c", 1, "a"], ["SADD", "d", 1]])
        ask_all(wire, [["HSET", "e", "a", 1, "b", "xy" * 99], ["HPEXPIRE", "e", 10**9, "FIELDS", 1, "a"]])
        workload = Workload(seed, ask_all(wire, [["DUMP", key] for key in "abcde"]))
        ask_all(wire, [["FLUSHALL"], *workload.commands(range(GROUPS))])
        assert not isinstance(decoded(wire.ask("BGREWRITEAOF")), Error)
        ask_all(wire, workload.commands(range(GROUPS)))
        rewriting = re.compile(rb"aof_rewrite_(in_progress|scheduled):1")
        until(lambda: not rewriting.search(wire.ask("INFO", "persistence")), "the rewrite")
        assert wire.ask("SAVE") == b"+OK\r\n"


def dht(*words, data=b"", under=()):
    command = [*under, DHT, *map(str, words)]
    done = subprocess.run(command, check=False, input=data, capture_output=True, timeout=WAIT_SECONDS_MAX)
    return done.returncode, done.stdout, done.stderr.decode()


def place(server):
    return "{}:{}".format(*server.resp)


def check_import(path, loaded, data=b""):
    """Imports `path` into a new dht, and compares the result with `loaded`, the contents that a real server loaded."""
    values, unsupported = loaded
    counts = collections.Counter(kind for kind, _, _ in values.values())
    assert min(counts[kind] for kind in [*READ, b"hash"]) > GROUPS // 10, f"every type must have keys: {counts}"
    with Server() as server:
        status, _, messages = dht("import", path, "--to", place(server), data=data)
        imported, _ = contents(server)
    summary = messages.splitlines()[-1]
    assert f"imported {len(imported)} keys" in summary and ";" not in summary, messages
    assert "does not contain" not in messages, messages
    # The number of skipped keys can exceed `unsupported`, because the import counts an array or a vector set even if
    # later commands in the append-only file remove all its elements, and thereby the key.
    left_out = sum(map(int, re.findall(r"(\d+) (?:arrays|values of)", summary)))
    assert left_out >= unsupported and status == (5 if left_out else 0), messages
    wrong = {key: (imported.get(key), values.get(key)) for key in {*values, *imported}}
    wrong = {key: pair for key, pair in wrong.items() if pair[0] != pair[1]}
    assert not wrong, f"seed {SEED}: {len(wrong)} keys differ: {list(wrong.items())[:3]}"


@pytest.fixture
def programs(full):
    return [each.program for each in references()[0]] if full else [installed()]


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_files_import_as_the_server_loads_them(preamble, programs):
    for program in programs:
        with tempfile.TemporaryDirectory() as directory:
            options = {"aof_use_rdb_preamble": preamble, "aof_timestamp_enabled": "yes", "appendfsync": "no"}
            with Redis(program, dir=directory, appendonly="yes", **options) as writer:
                fill(writer, 2 * SEED + (preamble == "no"))
            time.sleep(BRIEF_MS / 1000)
            parts = pathlib.Path(directory, "appendonlydir")
            with Redis(program, dir=directory, appendonly="yes") as loader:
                loaded = contents(loader)
            check_import(parts, loaded)
            if preamble == "yes":
                files = [*parts.glob("*.base.*"), *sorted(parts.glob("*.incr.aof"))]
                check_import("-", loaded, data=b"".join(file.read_bytes() for file in files))
                with Redis(program, dir=directory) as loader:
                    check_import(pathlib.Path(directory, "dump.rdb"), contents(loader))


def test_a_snapshot_of_a_cluster_node_is_piped_from_redis_cli(programs):
    for program in programs:
        options = {"cluster_enabled": "yes", "cluster_port": free_ports(1)[0], "repl_diskless_sync_delay": 0}
        with Redis(program, **options) as source, Server() as server, Wire(source.resp) as wire:
            wire.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            until(lambda wire=wire: wire.ask("SET", "apples", 5) == b"+OK\r\n", "the cluster to be up")
            command = ["redis-cli", "-p", str(source.resp[1]), "--rdb", "-"]
            snapshot = subprocess.run(command, check=False, capture_output=True, timeout=WAIT_SECONDS_MAX).stdout
            status, _, messages = dht("import", "-", "--to", place(server), data=snapshot)
            assert status == 0, messages
            assert contents(server)[0] == {(0, b"apples"): (b"string", b"5", -1)}


def test_an_export_is_input_for_redis_cli(programs):
    with Server() as source:
        with Wire(source.resp) as wire:
            ask_all(wire, [["SET", "a", b"\r\n\0"], ["SELECT", 2], ["SET", "b", "2", "PXAT", 33333333333333]])
            ask_all(wire, [["RPUSH", "c", *range(300)], ["HSET", "d", "f", 1], ["PEXPIREAT", "d", 33333333333333]])
        status, export, messages = dht("export", place(source))
        assert status == 0, messages
        for target in [Server(), *map(Redis, programs)]:
            with target:
                command = ["redis-cli", "-p", str(target.resp[1]), "--pipe"]
                done = subprocess.run(command, check=True, input=export, capture_output=True, timeout=WAIT_SECONDS_MAX)
                assert b"errors: 0" in done.stdout and contents(target) == contents(source), done


def test_an_export_fails_if_an_expiry_needs_the_clock_and_time_is_denied():
    # Without PEXPIRETIME, the server looks like Redis 6.
    with Redis(**{"rename-command PEXPIRETIME": "hidden"}) as server, Wire(server.resp) as wire:
        ask_all(wire, [["SET", "lasting", 1], ["ACL", "SETUSER", "default", "-time"]])
        assert dht("export", "--scan", place(server))[0] == 0
        ask_all(wire, [["SET", "expiring", 1, "EX", 1000]])
        status, _, messages = dht("export", "--scan", place(server))
        assert status != 0 and "TIME failed: NOPERM" in messages, messages
        ask_all(wire, [["ACL", "SETUSER", "default", "+time"]])
        status, export, messages = dht("export", "--scan", place(server))
        assert status == 0 and b"expiring" in export, messages


def test_redis_is_reached_by_its_unix_socket_and_requires_its_password():
    with tempfile.TemporaryDirectory() as directory:
        socket = os.path.join(directory, "redis.sock")
        with Redis(unixsocket=socket) as server, Wire(server.resp) as wire:
            assert dht("import", "-", "--to", socket, data=encoded([b"SET", b"a", b"1"]))[0] == 0
            assert encoded([b"SET", b"a", b"1"]) in dht("export", socket)[1]
            wire.ask("CONFIG", "SET", "requirepass", "sesame")
            status, export, messages = dht("export", socket)
            assert (status, export) == (5, b"") and "--auth-file" in messages, messages


def test_a_snapshot_is_not_held_in_memory():
    keys = [b"\0\x01%c\x80\0\x20\0\0" % name + bytes(2 << 20) for name in range(64)]
    with Server() as server:
        data = b"".join([b"REDIS0004", *keys, b"\xff"])
        status, _, messages = dht(
            "import", "-", "--to", place(server), data=data, under=["prlimit", f"--data={64 << 20}"]
        )
        assert status == 0 and "imported 64 keys" in messages, messages
