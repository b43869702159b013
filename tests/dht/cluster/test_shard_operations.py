"""Tests `dht cluster`, backups, pub/sub, users, functions and scripts in a cluster of several shards."""

import hashlib
import json
import os
import pty
import signal
import subprocess

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.processes import Process
from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.shards import ShardedCluster

# The node numbers. Each shard has one node, except that shard c also has a learner.
MAIN, B, C, C_LEARNER, LATE = 1, 2, 3, 4, 5
KEYS = [f"key:{number}" for number in range(600)]
# A subset of the keys that is large enough to include keys of every shard.
SPREAD = KEYS[:24]
VALUE = "v" * 100
PUBLISH = "return redis.call('publish', 'news', ARGV[1])"


def library(name: str) -> str:
    return f"#!lua name={name}\nredis.register_function('{name}', function() return '{name}' end)"


class Shards(ShardedCluster):
    def __init__(self):
        super().__init__(DHT, *QUICK_ELECTIONS)
        self.clients = []

    def __exit__(self, *failure):
        for client in self.clients:
            client.close()
        super().__exit__(*failure)

    def client(self, node: int, **options) -> redis.Redis:
        options |= {"decode_responses": True, "socket_timeout": WAIT_SECONDS_MAX, "retry": Retry(NoBackoff(), 0)}
        self.clients.append(redis.Redis(*self.addresses[node], **options))
        return self.clients[-1]

    def manage(self, line: str, status: int = 0, node: int = B) -> str:
        ended = self.run("cluster", *line.split(), "--server", self.endpoint(node), status=status)
        return (ended.stdout + ended.stderr).decode()

    def begin(self, line: str, **streams) -> Process:
        return Process([self.program, "cluster", *line.split(), "--server", self.endpoint(B)], **streams)

    def await_links(self) -> None:
        self.await_agreement()
        for node in self.processes:
            until(lambda at=node: isinstance(self.ask(at, "DBSIZE"), int), "all shards")


def new_shards_get_earlier_definitions(shards: Shards) -> None:
    shards.add_shard("main", [MAIN])
    until(lambda: shards.ask(MAIN, "DBSIZE") == 0, "the first shard")
    first = shards.client(MAIN)
    first.mset(dict.fromkeys(KEYS, VALUE))
    first.function_load(library("early"))
    first.execute_command("ACL SETUSER early on >secret ~* +@all -@admin")
    sha = first.script_load("return 1")
    for node, name in [(B, "b"), (C, "c"), (C_LEARNER, "c")]:
        shards.add(node, MAIN, "--shard", name)
        shards.leader([min(node, C)])
    shards.await_links()
    for node in (B, C_LEARNER):
        client = shards.client(node, username="early", password="secret")
        assert client.script_exists(sha) == [True] and len(client.function_list()) == 1


def restricted_exports_omit_nothing_silently(shards: Shards) -> None:
    credentials = shards.secret("restricted", "restricted:secret")
    # Shard b has no keys yet, so its INFO lists no database.
    shards.client(B).execute_command("ACL SETUSER restricted on >secret ~* +@all -@admin -select")
    until(lambda: "restricted" in shards.client(B).acl_users(), "the user")
    export = ["export", "--scan", "--auth-file", credentials]
    assert shards.run(*export, shards.endpoint(B)).stdout.count(VALUE.encode()) == len(KEYS)
    shards.client(MAIN).execute_command("ACL SETUSER restricted +select -info")
    assert b"only its share" in shards.run(*export, shards.await_ready(MAIN)["cluster"]).stderr


def the_first_rebalance_needs_confirmation(shards: Shards) -> None:
    assert "CROSSSLOT" in shards.manage("rebalance --dry-run")
    assert "add --yes" in shards.manage("rebalance", status=1)
    assert "no shard" in shards.manage("drain typo", status=1)
    for answer, status in [(b"\n", 1), (b"y\n", 0)]:
        assert shards.sharding("STATUS", node=MAIN)["operation"] is None
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answer)
        process = shards.begin("rebalance --rate 50 --detach", stdin=terminal, stdout=terminal, stderr=terminal)
        os.close(terminal)
        with open(keyboard):
            assert process.wait(WAIT_SECONDS_MAX) == status
    assert "The rebalance is running" in shards.manage("status")


def exports_never_miss_moving_slots(shards: Shards) -> None:
    for options in (["--rdb"], []):
        assert b"slots are moving" in shards.run("export", *options, shards.endpoint(B), status=5).stderr
    assert shards.run("export", "--scan", shards.endpoint(B)).stdout.count(VALUE.encode()) == len(KEYS)
    command = ["redis-cli", "--cluster", "backup", shards.endpoint(B), shards.folder]
    assert (
        b"slots are moving"
        in subprocess.run(command, capture_output=True, timeout=WAIT_SECONDS_MAX, check=False).stderr
    )


def an_operation_outlives_its_watchers_and_nodes(shards: Shards) -> None:
    watchers = [shards.begin("rebalance") for _ in range(2)]
    for watcher in watchers:
        until(lambda it=watcher: "%" in it.logged().partition("already running")[2], "a report of progress")
    watchers[0].send_signal(signal.SIGTERM)
    shards.kill(B)
    until(lambda: "shard b has no reachable leader" in watchers[1].logged(), "the report of the lost node")
    shards.start(B)
    shards.await_links()
    assert "was cancelled" in shards.manage("cancel")
    assert watchers[1].wait(WAIT_SECONDS_MAX) == 1
    assert "No rebalance" in shards.manage("cancel")
    assert "is complete" in shards.manage("rebalance --yes --rate 0")
    shards.await_agreement()
    assert "No slots need to move" in shards.manage("rebalance")
    status = json.loads(shards.manage("status --json"))
    assert sorted(shard["slots"] for shard in status["shards"]) == [5461, 5461, 5462]
    assert status["serving"] and not status["healthy"]
    metrics = shards.fetch(B, "/metrics")[1]
    assert any(line.startswith("ringwise_dht_shards") and line.endswith(" 3") for line in metrics.splitlines())


def test_a_cluster_grows_to_three_shards() -> None:
    with Shards() as shards:
        new_shards_get_earlier_definitions(shards)
        restricted_exports_omit_nothing_silently(shards)
        the_first_rebalance_needs_confirmation(shards)
        exports_never_miss_moving_slots(shards)
        an_operation_outlives_its_watchers_and_nodes(shards)


def spread_keys(shards: Shards) -> None:
    new_shards_get_earlier_definitions(shards)
    shards.move(MAIN, "REBALANCE")


@pytest.fixture(scope="module")
def shards():
    with Shards() as three:
        spread_keys(three)
        yield three


def test_messages_arrive_once_and_in_order(shards: Shards) -> None:
    subscribers = [shards.client(node).pubsub() for node in (MAIN, B, C_LEARNER)]
    for subscriber, command in zip(subscribers, ["subscribe", "subscribe", "psubscribe"], strict=True):
        getattr(subscriber, command)("news")
        assert subscriber.get_message(timeout=WAIT_SECONDS_MAX)["type"] == command
    for node in (B, C_LEARNER):
        publisher = shards.client(node)
        pipeline = publisher.pipeline(transaction=False)
        for key in SPREAD:
            publisher.eval(PUBLISH, 1, key, f"{key} 0")
            publisher.publish("news", f"{key} 1")
            publisher.pipeline().set(key, VALUE).publish("news", f"{key} 2").execute()
            pipeline.publish("news", f"{key} 0").eval(PUBLISH, 1, key, f"{key} 1").publish("news", f"{key} 2")
        long = "x" * 700_000
        pipeline.publish("news", long).publish("news", "").execute()
        for subscriber in subscribers:
            for expected in [f"{key} {step}" for key in SPREAD for step in range(3)] * 2 + [long, ""]:
                assert subscriber.get_message(timeout=WAIT_SECONDS_MAX)["data"] == expected, expected[:20]
    for subscriber in subscribers:
        subscriber.close()


def test_acknowledged_definitions_are_on_all_shards(shards: Shards) -> None:
    for node in (MAIN, B, C_LEARNER):
        client = shards.client(node)
        name = f"from{node}"
        pipeline = client.pipeline(transaction=False).function_load(library(name))
        for key in SPREAD:
            pipeline.fcall(name, 1, key)
        assert set(pipeline.execute()) == {name}
        sha = client.script_load(f"return '{name}'")
        assert all(client.evalsha(sha, 1, key) == name for key in SPREAD)
        client.acl_setuser(name)
        assert all(name in shards.client(other).acl_users() for other in (MAIN, B, C))
    assert b"already exists" in shards.ask(B, "FUNCTION", "LOAD", library("early"))


def test_the_slowlog_of_another_shard_has_no_password_hash(shards: Shards) -> None:
    client = shards.client(B)
    digest = hashlib.sha256(b"hidden").hexdigest()
    client.config_set("slowlog-log-slower-than", 0, "slowlog-max-len", 10_000)

    def logged_updates() -> list:
        # If a node handles several requests in one event, SLOWLOG records only one of them. The update of the users may
        # thus be missing from the log, so the caller repeats this function until an update appears.
        assert shards.ask(MAIN, "ACL", "DELUSER", "audited") in (0, 1)
        assert shards.ask(MAIN, "ACL", "SETUSER", "audited", ">hidden") == b"OK"
        until(lambda: digest in str(client.acl_list()), "the user")
        requests = [entry[3] for entry in shards.ask(B, "SLOWLOG", "GET", -1)]
        assert digest not in str(requests)
        return [words[1:] for words in requests if words[:1] == [b"install-defs"]]

    # SLOWLOG truncates long arguments, so the hash could be absent merely because it was cut off. Therefore also check
    # that the arguments of each update are redacted.
    updates = until(logged_updates, "an update of the users in SLOWLOG")
    assert all(arguments == [b"(redacted)"] for arguments in updates), updates
    client.config_set("slowlog-log-slower-than", -1)


def test_cluster_clients_may_repeat_changes(shards: Shards) -> None:
    with redis.RedisCluster(*shards.addresses[B]) as client:
        client.function_load(library("repeated"))
        dump = shards.ask(B, "FUNCTION", "DUMP")
        client.function_delete("repeated")
        client.function_flush()
        client.function_restore(dump)
        assert all(client.fcall("repeated", 1, key) == b"repeated" for key in SPREAD)
        assert client.evalsha(client.script_load("return 2"), 1, "key") == 2
        for rule in (">old", "<old"):
            client.execute_command("ACL SETUSER", "repeated", rule, target_nodes=client.ALL_NODES)


def test_backups_cover_all_shards(shards: Shards) -> None:
    client = shards.client(C_LEARNER)
    other_database = shards.client(B, db=3)
    other_database.hset("hash", "field", 1)
    other_database.hexpire("hash", 9999, "field")
    credentials = shards.secret("credentials", "early:secret")
    for options in (["--rdb"], ["--scan", "--auth-file", credentials]):
        backup = shards.run("export", *options, shards.endpoint(C_LEARNER)).stdout
        assert options != ["--rdb"] or backup.startswith(b"REDIS0012")
        client.flushall()
        client.function_flush()
        shards.run("import", "-", "--to", shards.endpoint(C_LEARNER), stdin=backup)
        assert client.dbsize() == len(KEYS) and client.fcall("early", 0) == "early"
        assert other_database.httl("hash", "field")[0] > 0
    restricted = shards.run("export", "--rdb", "--auth-file", credentials, shards.endpoint(B), status=5)
    assert restricted.stdout == b""
    assert b"only one shard" in shards.run("export", shards.await_ready(B)["cluster"], status=2).stderr
    host, port = shards.addresses[B]
    command = ["redis-cli", "-h", host, "-p", str(port), "--rdb", shards.folder / "one.rdb"]
    assert (
        b"only one shard" in subprocess.run(command, capture_output=True, timeout=WAIT_SECONDS_MAX, check=False).stderr
    )
    command = ["redis-cli", "--cluster", "backup", shards.endpoint(B), shards.folder]
    subprocess.run(command, capture_output=True, timeout=WAIT_SECONDS_MAX, check=True)
    files = shards.folder.glob("redis-node-*.rdb")
    assert sum(file.read_bytes().count(VALUE.encode()) for file in files) == len(KEYS)


def test_one_shard_can_be_restored(shards: Shards) -> None:
    backup = shards.run("export", shards.endpoint(B)).stdout
    client = shards.client(B)
    client.flushall()
    for target in ([shards.await_ready(B)["cluster"]], [shards.endpoint(B), "--shard", "typo"]):
        shards.run("import", "-", "--to", *target, stdin=backup, status=2)
    with redis.RedisCluster(*shards.addresses[B]) as router:
        healthy = [key for key in SPREAD if router.get_node_from_key(key).host != shards.addresses[B][0]]
    assert 0 < len(healthy) < len(SPREAD) and all(client.set(key, "newer") for key in healthy)
    shards.run("import", "-", "--to", shards.endpoint(MAIN), "--shard", "b", stdin=backup)
    assert [client.get(key) for key in SPREAD] == ["newer" if key in healthy else VALUE for key in SPREAD]
    restored = client.dbsize() - len(healthy)
    shards.run("import", "-", "--to", shards.endpoint(MAIN), stdin=backup)
    assert restored == client.info("keyspace")["db0"]["keys"]
    assert all(client.get(key) == VALUE for key in healthy)


def test_evictions_need_confirmation(shards: Shards) -> None:
    client = shards.client(B)
    client.config_set(
        "maxmemory-policy", "allkeys-lru", "maxmemory", client.info("memory")["used_memory_dataset"] + 2000
    )
    until(lambda: "shard b will evict keys" in shards.manage("drain c --dry-run"), "the warning")
    refusal = shards.manage("drain c", status=1)
    assert "the eviction of keys: add --yes" in refusal and "CROSSSLOT" not in refusal
    client.config_set("maxmemory-policy", "noeviction", "maxmemory", 0)


def an_absent_shard_catches_up(shards: Shards) -> None:
    client = shards.client(C)
    flushed = client.script_load("return 'flushed'")
    shards.client(B).save()
    shards.kill(B)
    client.acl_deluser("early")
    client.function_delete("early")
    client.script_flush()
    loaded = client.script_load("return 'loaded'")
    for options in (["--rdb"], ["--scan"], []):
        shards.run("export", *options, shards.endpoint(C), status=5)
    assert b"only one shard" in shards.run("export", shards.data(B)).stderr
    shards.start(B)
    until(lambda: shards.ask(B, "SCRIPT", "EXISTS", flushed, loaded) == [0, 1], "the scripts")
    assert shards.client(B).acl_list() == client.acl_list()
    assert shards.client(B).function_list() == client.function_list()
    shards.await_links()


def scripts_need_no_coordinator(shards: Shards) -> None:
    shards.client(B).save()
    shards.kill(MAIN)
    sha = shards.client(B).script_load("return 'meanwhile'")
    assert shards.client(C).evalsha(sha, 0) == "meanwhile"
    shards.kill(B)
    shards.start(B)
    until(lambda: shards.ask(B, "EVAL", "return 3", 0) == 3, "a restart without the coordinator")
    assert shards.ask(C, "ACL", "SETUSER", "refused").startswith(b"CLUSTERDOWN")
    shards.start(MAIN)
    until(lambda: shards.ask(MAIN, "SCRIPT", "EXISTS", sha) == [1], "the coordinator to catch up")
    shards.await_links()


def members_and_the_coordinator_can_be_removed(shards: Shards) -> None:
    shards.client(B).function_load(library("kept"))
    assert "--shard" in shards.manage("remove 2", status=2)
    assert "was removed" in shards.manage(f"remove {shards.endpoint(C_LEARNER)}")
    assert "remove --shard b" in shards.manage(f"remove {shards.endpoint(B)}", status=1)
    assert shards.manage("status --shard c").startswith("Shard c,")
    assert "drain" in shards.manage("remove --shard main", status=1)
    shards.manage("drain main --rate 0", node=MAIN)
    assert "--include main" in shards.manage("rebalance --dry-run", node=MAIN)
    shards.manage("remove --shard main", node=MAIN)
    for node in (MAIN, C_LEARNER):
        assert shards.await_exit(node) == 2
    shards.await_links()
    client = shards.client(B)
    client.function_load(library("late"))
    assert all(client.fcall(name, 1, key) == name for key in SPREAD for name in ("late", "kept"))


def a_new_shard_is_never_open(shards: Shards) -> None:
    shards.client(B).config_set("requirepass", "secret")
    shards.add(LATE, B, "--shard", "late")

    def requires_password() -> bool:
        reply = shards.ask(LATE, "ACL", "WHOAMI")
        assert reply.startswith((b"NOAUTH", b"CLUSTERDOWN", b"LOADING")), reply
        return reply.startswith(b"NOAUTH")

    until(requires_password, "the users")
    assert shards.client(LATE, password="secret").dbsize() == len(KEYS)


def test_definitions_survive_the_absence_and_the_removal_of_shards() -> None:
    with Shards() as shards:
        spread_keys(shards)
        an_absent_shard_catches_up(shards)
        scripts_need_no_coordinator(shards)
        members_and_the_coordinator_can_be_removed(shards)
        a_new_shard_is_never_open(shards)
