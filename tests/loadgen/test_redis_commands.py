"""Tests `--command` and `--replay` against dht and Redis. The counts of loadgen must agree with those of the server."""

import collections
import json
import os
import re
import subprocess

import pytest
import redis
from dht.server import Server
from support.ports import claim
from support.processes import Process
from support.programs import LOADGEN, ROOT
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

JOBS = ROOT / "tests/frameworks/sidekiq_jobs.rb"


@pytest.fixture(params=[Server, Redis], ids=["dht", "redis"])
def server(request):
    with request.param() as server:
        yield server


def url(server):
    return "redis://{}:{}".format(*server.resp)


def client(server, database=0):
    return redis.Redis(*server.resp, db=database, decode_responses=True)


def loadgen(*arguments):
    command = [LOADGEN, *map(str, arguments)]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)


def run(target, *options):
    """Returns the run.json of a run in which the server counted as many commands as loadgen sent."""
    done = loadgen("run", target, "--json", *options)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert result["server"]["counted"] == result["server"]["written"] > 0, result
    return result


def calls(server):
    return {name[len("cmdstat_") :].upper(): row["calls"] for name, row in client(server).info("commandstats").items()}


def test_templates_follow_their_weights(server):
    result = run(
        url(server),
        *("-n", 2000, "-c", 4, "-P", 3, "--keys", 10, "--key-size", 2, "--value-size", 5, "--seed", 1),
        *("--preload-command", "HSET user:{key} name {value} number {number}"),
        *("--command", "3 HGET user:__key__ name"),
        *("--command", "MULTI; INCR 'all visits'; SADD ids {id}; MGET {key} {key2}; EXEC"),
    )
    reads, transactions = (result["commands"][name] for name in ("HGET", "MULTI INCR SADD MGET EXEC"))
    assert (result["errors"], reads["misses"], reads["requests"] + transactions["requests"]) == ({}, 0, 2000)
    assert 1400 < reads["requests"] == calls(server)["HGET"] < 1600
    data = client(server)
    assert int(data.get("all visits")) == data.scard("ids") == transactions["requests"]
    assert (data.hstrlen("user:k7", "name"), data.hget("user:k7", "number")) == (5, "7")


def test_each_placeholder_of_memtier_is_drawn_separately():
    with Redis() as server:
        data, mset = client(server), ["--seed", 1, "--command", "MSET" + " __key__ __data__" * 20]
        run(url(server), "-n", 1, "--value-size", "20-2000", *mset)
        assert data.dbsize() == 20 and len({len(value) for value in data.mget(data.keys())}) > 15
        data.flushall()
        run(url(server), "-n", 10, "-c", 1, "--keys", 200, "--key-choice", "sequential", *mset)
        assert data.dbsize() == 200
        run(url(server), "-n", 1, "--seed", 1, "--command", "SADD keys __key__ {key} __key__ {key}")
        assert data.scard("keys") == 3


def test_scripts_are_loaded_and_errors_are_attributed(server, tmp_path):
    (tmp_path / "count.lua").write_text("return redis.call('INCR', KEYS[1])\n")
    result = run(
        url(server),
        *("-n", 300, "-c", 2, "--script", tmp_path / "count.lua"),
        *("--command", "EVALSHA {sha} 1 count"),
        *("--command", "EVAL 'local key = 1; return {key}' 0"),
        *("--command", "MULTI; SET text a; LPUSH text b; EXEC"),
        *("--command", "SET word a; INCR word; GET word"),
    )
    rows = result["commands"]
    assert int(client(server).get("count")) == rows["EVALSHA"]["requests"]
    assert rows["EVAL"]["errors"] == rows["MULTI SET LPUSH EXEC"]["requests"] == rows["SET INCR GET"]["requests"] == 0
    assert rows["MULTI SET LPUSH EXEC"]["first_refusal"].startswith("WRONGTYPE")
    assert result["errors"] == {"refused": rows["MULTI SET LPUSH EXEC"]["errors"] + rows["SET INCR GET"]["errors"]}


def test_a_transaction_goes_to_the_node_of_its_first_key():
    with Server("--cluster-enabled", "yes") as server:
        target = url(server).replace("redis", "resp-cluster")
        result = run(target, "-n", 500, "--command", "MULTI; INCR {{key}}:a; INCR {{key}}:b; EXEC")
    assert (result["requests"], result["errors"], result["redirects"]) == (500, {}, 0)


def test_each_command_runs_once_in_a_migrating_slot():
    bus_port = claim()
    with (
        Redis(cluster_enabled="yes", cluster_port=claim()) as source,
        Redis(cluster_enabled="yes", cluster_port=bus_port) as destination,
    ):
        old, new = client(source), client(destination)
        old.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        old.execute_command("CLUSTER", "MEET", *destination.resp, bus_port)
        old_id, new_id = (node.execute_command("CLUSTER", "MYID") for node in (old, new))
        until(lambda: all("cluster_state:ok" in node.execute_command("CLUSTER", "INFO") for node in (old, new)))
        slot = old.execute_command("CLUSTER", "KEYSLOT", "count")
        new.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", old_id)
        old.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", new_id)
        template = "INCR count; EXPIRE count 600; MULTI; INCR count; INCR count; EXEC; INCR count"
        done = loadgen("run", url(source).replace("redis", "resp-cluster"), "--json", "-n", 10, "--command", template)
        result = json.loads(done.stdout)
        assert (result["requests"], result["redirects"], result["errors"]) == (10, 10, {})
        assert new.pipeline(transaction=False).execute_command("ASKING").get("count").execute()[1] == "40"


@pytest.mark.parametrize("option", ["--command", "--replay"])
def test_the_operations_hash_depends_on_the_scripts(option, tmp_path):
    capture, library = tmp_path / "capture.txt", tmp_path / "library.lua"
    capture.write_text('1.000000 [0 a:1] "FCALL" "answer" "0"\n')
    requests = capture if option == "--replay" else "FCALL answer 0"

    def operations_hash(answer):
        library.write_text(f"#!lua name=library\nredis.register_function('answer', function() return {answer} end)")
        return run(url(server), "-n", 1, "--seed", 1, "--script", library, option, requests)["operations_hash"]

    with Redis() as server:
        assert operations_hash(1) == operations_hash(1) != operations_hash(2)


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("MULTI", "write a whole transaction in one template"),
        ("SUBSCRIBE news", "SUBSCRIBE cannot be measured"),
        ("EVALSHA {sha} 0", "--script number 1, which was not given"),
        ("0.5 GET a", "the weight 0.5 is not a whole number"),
        ("__monitor_line@__", "use --replay"),
        ("GET 'a", "a quote is not closed"),
        ("MIGRATE h 1 {key} 0 9 AUTH2 u p", "must not contain a password"),
        ("CONFIG SET requirepass p", "must not contain a password"),
    ],
)
def test_wrong_templates_are_refused(template, message):
    with Server() as server:
        done = loadgen("run", url(server), "--command", template)
    assert done.returncode == 2 and message in done.stderr, done.stderr


def start_capture(server, file):
    with file.open("wb") as output:
        Process(["redis-cli", "-p", server.resp[1], "monitor"], stdout=output)
    until(lambda: file.read_text().startswith("OK"))


def end_capture(server, file):
    client(server).echo("the end")
    until(lambda: file.read_text().endswith('"the end"\n'))


@pytest.mark.parametrize("options", [["--speed", "5"], ["--speed", "max", "-c", "1"], ["--rate", "500"]], ids=str)
def test_a_replay_writes_the_captured_data(server, options, tmp_path):
    capture, binary = tmp_path / "capture.txt", bytes(range(256))
    with Redis() as source:
        first, second = client(source), client(source, 3)
        sha = first.script_load("redis.call('INCRBY', KEYS[1], 5) return redis.call('RPUSH', 'log', ARGV[1])")
        start_capture(source, capture)
        first.flushall()
        first.set("binary", binary)
        second.pipeline().rpush("queue", "a", "b").incr("count").execute()
        first.evalsha(sha, 1, "count", "entry")
        second.blpop("queue", 0)
        second.incr("count")
        end_capture(source, capture)
    client(server).set("kept", 1)
    result = run(url(server), "--replay", capture, *options)
    assert (result["errors"], result["skipped"]["FLUSHALL"]) == ({}, 1)
    assert "skipped FLUSHALL" in result["warnings"][0]
    first, second = client(server), client(server, 3)
    assert redis.Redis(*server.resp).get("binary") == binary
    assert (first.mget("kept", "count"), first.lrange("log", 0, -1)) == (["1", "5"], ["entry"])
    assert (second.get("count"), second.lrange("queue", 0, -1)) == ("2", ["b"])


def test_a_capture_of_sidekiq_is_replayed_and_compared(tmp_path):
    capture, jobs = tmp_path / "sidekiq.txt", 40
    with Redis() as source:
        start_capture(source, capture)
        environment = {**os.environ, "REDIS_URL": url(source)}
        with Process(["sidekiq", "--require", JOBS, "--concurrency", "4"], env=environment):
            code = f"{jobs}.times {{ |number| Square.perform_in(number % 2 * 0.1, number) }}"
            subprocess.run(
                ["ruby", "-W0", "-r", JOBS, "-e", code], env=environment, check=True, timeout=WAIT_SECONDS_MAX
            )
            until(lambda: client(source).llen("squares") == jobs)
        end_capture(source, capture)
    names = re.findall(r'^[\d.]+ \[.*?\] "(\w+)"', capture.read_text(), re.MULTILINE)
    captured = collections.Counter(name.upper() for name in names)

    with Server() as dht, Redis() as peer:
        for server in dht, peer:
            result = run(url(server), "--replay", capture, "--speed", "max", "-c", "1")
            assert result["errors"] == {} and client(server).llen("squares") == jobs
            counted = calls(server)
            for name in "BRPOP", "RPUSH":
                assert result["commands"][name]["requests"] == counted[name] == captured[name], name
            for name in "LPUSH", "SADD", "ZADD":
                assert counted[name] == captured[name], name
        # A comparison needs eight seconds on each side, so the two runs share that time.
        options = ["--replay", capture, "--rate", "200", "--duration", "8s", "--out"]
        sides = {tmp_path / "dht": dht, tmp_path / "redis": peer}
        runs = [Process([LOADGEN, "run", url(server), *options, out]) for out, server in sides.items()]
        assert [process.wait(WAIT_SECONDS_MAX) for process in runs] == [0, 0]
    compared = loadgen("compare", *sides)
    assert compared.returncode in (0, 6, 8) and "| BRPOP |" in compared.stdout, compared
    assert "failed requests: 0.00 % and 0.00 %" in compared.stdout
    assert "did not send the same operations" not in compared.stdout
    for verdict in "VALID", "INVALID":
        for file in (side / "run.json" for side in sides):
            file.write_text(json.dumps(json.loads(file.read_text()) | {"verdict": verdict}))
        compared = loadgen("compare", *sides, "--at-least", 1_000_000)
        assert ("verdict is unreliable" in compared.stdout) == (verdict == "INVALID")
        assert compared.returncode == (6 if verdict == "INVALID" else 0)


def test_selecting_a_database_causes_no_mismatch_of_the_counts(server):
    assert run(f"{url(server)}/2", "-c", 1, "-n", 20, "--command", "PING")["requests"] == 20
