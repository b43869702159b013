"""Tests rename-command."""

import pytest
from support.programs import DHT
from support.redis_server import Redis
from support.resp import Wire
from support.timeouts import QUICK_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import ask
from dht.cluster.shards import ShardedCluster, pipeline
from dht.framed import Client
from dht.server import Server

NEW_NAMES = {"FLUSHALL": "", "set": "Put", "config": "c" * 40, "exec": "commit", "auth": "login", "incr": "set"}
OPTIONS = [word for pair in NEW_NAMES.items() for word in ("--rename-command", *pair)]
SETTINGS = {f"rename-command {old}": new for old, new in NEW_NAMES.items()}


@pytest.fixture(scope="module")
def renamed():
    with Server(*OPTIONS, "--cluster-enabled", "yes", "--slowlog-log-slower-than", 0) as server:
        yield server


def test_replies_equal_those_of_redis(renamed):
    lines = (
        f"flushall,put a 1,PUT a,set a,incr a,config get timeout,{'C' * 40} get timeout,multi,put a 5,commit,"
        "multi,flushall,commit,command info flushall incr,command getkeys put a 1,"
        "command list filterby pattern flush*,acl setuser ann +set ~*,acl dryrun ann put a 1"
    )
    requests = [[""], *(line.split() for line in lines.split(","))]
    for work in ("", "for _ = 1, 2000000 do end "):
        for call in ("'flushall'", "'set', 'a'"):
            requests.append(["eval", f"{work}return type(redis.pcall({call}))..redis.call('get', 'a')", 0])
    with Redis(**SETTINGS) as redis, Wire(redis.resp) as expected, Wire(renamed.resp) as actual:
        for words in requests:
            assert actual.ask(*words) == expected.ask(*words), words


def test_every_port_refuses_the_old_name(renamed):
    assert {ask(core, "FLUSHALL")[:19] for core in renamed.cores} == {b"ERR unknown command"}
    client = Client(renamed.frame)
    with client.socket, client.incoming:
        assert b"rename-command" in client.ask(b"put framed 1")
    assert ask(renamed.resp, "GET", "framed") is None


def test_passwords_stay_hidden(renamed):
    with Wire(renamed.resp) as monitor, Wire(renamed.resp) as wire:
        monitor.ask("MONITOR")
        wire.ask("login", "default", "secret")
        for shown in (monitor.reply(), wire.ask("SLOWLOG", "GET")):
            assert b"redacted" in shown and b"secret" not in shown


def test_a_replica_understands_the_names_of_its_primary():
    with Redis(repl_diskless_sync_delay=0, **SETTINGS) as redis, Server(*OPTIONS, "--replicaof", *redis.resp) as server:
        until(lambda: b"master_link_status:up" in ask(server.resp, "INFO"), "the synchronization")
        ask(redis.resp, "put", "a", 1)
        until(lambda: ask(server.resp, "GET", "a") == b"1", "the write")


def test_the_first_start_understands_the_names_in_an_append_only_file(tmp_path):
    with Redis(dir=tmp_path, appendonly="yes", **SETTINGS) as redis:
        ask(redis.resp, "put", "a", 1)
    with Server(*OPTIONS, "--appendonly", "yes", "--log-segment", "64kb", cwd=tmp_path) as server:
        assert ask(server.resp, "GET", "a") == b"1"


def test_renamed_commands_reach_leaders_and_other_shards():
    with ShardedCluster(DHT, *QUICK_ELECTIONS, *OPTIONS) as cluster:
        for node, shard in enumerate("aab", 1):
            cluster.launch(node, shard)
        cluster.move(1, "REBALANCE")
        for address in cluster.addresses.values():
            with Wire(address) as wire:
                for key in "ab":
                    replies = pipeline(wire, f"put {key} 1", "flushall", "multi", f"set {key}", "commit")
                    assert replies[1].startswith(b"ERR unknown command") and replies[-1] == [2]
