"""Captures traffic on Redis and on dht. A replay must leave the same data as the captured server has."""

import contextlib
import json
import random
import re
import time

import pytest
import redis
from dht.server import Server
from support.redis_server import Redis
from support.waiting import until

from loadgen.test_redis_commands import client, end_capture, loadgen, start_capture, url

APPEND = "return redis.call('RPUSH', 'log', ARGV[1])"
CATCH = "redis.pcall('INCR', 'log') redis.call('SELECT', 2) return redis.call('APPEND', KEYS[1], 'caught')"
LIBRARY = "#!lua name=library\nredis.register_function('add', function() return redis.call('RPUSH', 'log', %d) end)"
# `Q` stands for a random list, and `V` for a unique value.
WRITES = [
    *("RPUSH Q V", "LPUSH Q V V", "LPOP Q", "LMOVE Q Q LEFT RIGHT", "LTRIM Q 1 -1", "DEL Q", "APPEND text V"),
    *("MSET a V b V", "COPY a c REPLACE", "ZADD scores V V", "ZADD scores 0 marker", "XADD stream V field V"),
]
BLOCKING = [
    *("BLPOP Q Q 0", "BRPOP Q 0", "BLMOVE Q taken LEFT RIGHT 0", "BRPOPLPUSH Q Q 0", "BLMPOP 0 1 Q RIGHT COUNT 2"),
    *("BZPOPMIN scores 0", "XREADGROUP GROUP group V COUNT 1 BLOCK 0 STREAMS stream >"),
]


def contents(server):
    def read(data, key):
        if data.type(key) == "stream":
            pending = data.xpending_range(key, "group", "-", "+", 10_000)
            return data.xrange(key), [(entry["message_id"], entry["consumer"]) for entry in pending]
        command = {"string": "GET {}", "list": "LRANGE {} 0 -1", "zset": "ZRANGE {} 0 -1"}[data.type(key)]
        return data.execute_command(*command.format(key).split())

    databases = [client(server, number) for number in range(3)]
    return [{key: read(data, key) for key in data.scan_iter()} for data in databases]


def scripts_and_transactions(source, digests, _steps):
    first, second = client(source), client(source, 1)
    first.pipeline().evalsha(digests[0], 0, "queued").select(2).incr("count").select(0).execute()
    first.evalsha(digests[1], 1, "text")
    for version in 1, 2, 3:
        first.function_load(LIBRARY % version, replace=True)
        second.fcall("add", 0)
    script = second.register_script(APPEND + " -- loaded by another client")
    with pytest.raises(redis.exceptions.NoScriptError):
        second.evalsha(script.sha, 0, "once")
    first.script_load(script.script)
    script(args=["once"])
    for is_disturbed in False, True:
        with second.pipeline() as watcher, contextlib.suppress(redis.WatchError):
            watcher.watch("watched")
            if is_disturbed:
                second.append("watched", "disturbed")
                second.pipeline().incr("unrelated").execute()
            watcher.multi()
            watcher.append("watched", "committed").execute()
    with pytest.raises(redis.ResponseError):
        first.pipeline().incr("aborted").execute_command("NONSENSE").execute()
    for ending in "DISCARD", "RESET":
        for command in "MULTI", "RPUSH log dropped", ending, "RPUSH log kept":
            first.execute_command(*command.split())
        client(source).rpush("log", "other")
    assert first.blpop("late", 0.01) is None
    # Redis stamps the captured line after it has started the timeout, so the deadline can appear to be later.
    time.sleep(0.02)
    second.pipeline().select(0).rpush("late", "stays").execute()


def pipelines(source, digests, steps):
    pipeline = client(source).pipeline(transaction=False)
    for step in range(steps // 10):
        pipeline.evalsha(digests[0], 0, step).rpush("log", "plain").append(f"text{step}", "first")
        pipeline.execute_command("MULTI").append(f"text{step}", "queued").execute_command("EXEC")
        pipeline.append(f"text{step}", "last")
    pipeline.execute()


def workers_and_producers(source, _digests, steps):
    rng, observer = random.Random(1), client(source)
    observer.xgroup_create("stream", "group", mkstream=True)
    connections = [redis.Connection(*source.resp) for _ in range(8)]
    # The words of each blocking command that has not returned, by its connection.
    busy = {}

    def has_settled():
        for connection in [connection for connection in busy if connection.can_read()]:
            connection.read_response()
            del busy[connection]
        return observer.info("clients")["blocked_clients"] == len(busy)

    for step in range(1, steps):
        command = rng.choice(BLOCKING if len(busy) < 5 and rng.random() < 0.4 else WRITES)
        words = [{"Q": rng.choice("pq"), "V": step}.get(word, word) for word in command.split()]
        connection = rng.choice([connection for connection in connections if connection not in busy])
        connection.send_command(*words)
        if command in BLOCKING:
            busy[connection] = words
        else:
            connection.read_response()
        # INFO takes milliseconds on a debug build of dht, so it is sent only if a client may block or wake up.
        if any(word in waiting for waiting in busy.values() for word in words):
            until(has_settled)


@pytest.mark.parametrize("traffic", [scripts_and_transactions, pipelines, workers_and_producers])
@pytest.mark.parametrize("kind", [Redis, Server], ids=["redis", "dht"])
def test_a_replay_leaves_the_data_of_the_captured_server(kind, traffic, full, tmp_path):
    capture = tmp_path / "capture.txt"
    with kind() as source, kind() as target:
        digests = [client(source).script_load(script) for script in (APPEND, CATCH)]
        start_capture(source, capture)
        traffic(source, digests, 3000 if full else 200)
        end_capture(source, capture)
        # The test's own polling would take most of the replay's time.
        text = re.sub(r'.*"INFO".*\n', "", capture.read_text())
        capture.unlink()
        capture.write_text(text)
        for options in ["--speed", 1000], ["--speed", "max", "-c", 3]:
            client(target).flushall()
            done = loadgen("run", url(target), "--replay", capture, "--json", *options)
            assert done.returncode == 0, done.stderr
            assert contents(target) == contents(source), json.loads(done.stdout).get("warnings")


def test_a_replay_warns_of_the_writes_that_it_cannot_repeat(tmp_path):
    capture = tmp_path / "capture.txt"
    capture.write_text('1.0 [0 lua] "INCR" "a"\n1.0 [0 a:1] "FLUSHDB"\n1.0 [0 a:1] "SPOP" "s"\n')
    with Redis() as server:
        done = loadgen("run", url(server), "--replay", capture, "--out", tmp_path)
    for text in done.stdout, done.stderr, (tmp_path / "report.html").read_text():
        warnings = "".join(line for line in text.splitlines() if "WARNING" in line)
        assert all(reason in warnings for reason in ("skipped FLUSHDB", "SPOP", "skipped lua line")), text


def write_capture(folder, lines):
    capture = folder / "capture.txt"
    with capture.open("w") as file:
        for sender, *words in map(str.split, lines.split(";")):
            print(f"1.0 [0 {sender}]", *map(json.dumps, words), file=file)
    return capture


@pytest.mark.parametrize(
    "update", ["ZINCRBY z 1 x", "ZADD z INCR -1 x", "ZADD z NX 1 x", "ZADD z GT 1 x", "ZADD z LT 9 y"]
)
def test_a_replay_follows_the_scores_to_know_that_a_client_has_blocked(update, tmp_path):
    lines = f"a ZADD z 5 x 3 y; a {update}; a ZPOPMIN z; a ZREM z x; b BZPOPMIN z 0; a ZADD z 1 w 2 v; b PING"
    with Redis() as server:
        loadgen("run", url(server), "--replay", write_capture(tmp_path, lines))
        assert client(server).zrange("z", 0, -1) == ["v"]


def test_a_replay_orders_equal_scores_by_name(tmp_path):
    lines = "a ZADD z 1 a{0} 1 b{0}; a ZPOPMIN z; a ZREM z b{0}; b BZPOPMIN z 0; a ZADD z 1 w 2 v; b PING"
    with Redis() as server:
        for number in range(8):
            client(server).flushall()
            loadgen("run", url(server), "--replay", write_capture(tmp_path, lines.format(number)))
            assert client(server).zrange("z", 0, -1) == ["v"]


READ = "b XREADGROUP GROUP g c BLOCK 0 STREAMS s >"


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (f"a XADD s 1 f v; a XDEL s 1; {READ}; a XADD s 2 f v", "blocking command"),
        (f"a XADD s 1 f v; a XTRIM s MAXLEN 0; {READ}; a XADD s 2 f v", "blocking command"),
        (f"a XADD s 1 f v; a XGROUP DESTROY s g; a XGROUP CREATE s g $; {READ}; a XADD s 2 f v", "blocking command"),
        (f"a XADD s 1 f v; {READ}; b XDEL s 1; {READ}; b XAUTOCLAIM s g c 0 0", None),
        (f"a XADD s 1 f v; a XADD s MAXLEN 1 2 f v; {READ}", "blocking command"),
        (f"a XADD s 1 f v; a XADD s MINID 2 2 f v; {READ}", "blocking command"),
        (f"a XADD s 1 f v; a XADD s MAXLEN ~ 2 2 f v; {READ}", None),
        ("a RPUSH p x; a COPY p r; b BLPOP q 0; a LMOVE r q LEFT RIGHT; b PING", "blocking command"),
        ("a EVAL redis.call('SET','k',redis.call('PTTL','l')) 0; lua PTTL l; lua SET k 5", "time to live"),
        ("a EVAL redis.call('INCR','k')redis.call('PTTL','k') 0; lua INCR k; lua PTTL k", None),
        ("a XAUTOCLAIM s g c 100 0", "XAUTOCLAIM"),
        ("a RESTORE k 100 payload ABSTTL", "absolute expiry"),
        ("a EVAL redis.call('SET','k',math.random()) 0; lua SET k 0.5", "math.random"),
        ("b BLPOP q 0; a EVAL redis.call('RPUSH','q',1) 0; b PING", "no lua lines"),
        ("b BLPOP q 0; a EVAL redis.call('RPUSH','q',1) 0; lua RPUSH q 1; b PING", None),
    ],
)
def test_a_replay_warns_only_if_the_capture_does_not_determine_the_data(lines, reason, tmp_path):
    capture = write_capture(tmp_path, lines)
    with Redis() as server:
        client(server).xgroup_create("s", "g", mkstream=True)
        warnings = json.loads(loadgen("run", url(server), "--replay", capture, "--json").stdout).get("warnings")
    assert reason in str(warnings) if reason else warnings is None
