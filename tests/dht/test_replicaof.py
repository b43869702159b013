"""Tests dht as a replica of the installed redis-server: roles, resyncs, errors, crashes, and a three-node cluster."""

import contextlib
import socket
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests
from support.certificates import Authority
from support.ports import claim
from support.programs import DHT
from support.redis_server import Redis
from support.resp import Wire, decoded
from support.timeouts import QUICK_ELECTIONS, STABLE_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import FIRST_THREE, Cluster, ask
from dht.cluster.shards import stream
from dht.contents import ask_all
from dht.replicaof import Address, await_error, catch_up, check_equal, follow, info
from dht.server import Server

LIBRARY = "#!lua name=lib\nredis.register_function{function_name='one', callback=function() return 1 end}"
SENTINEL = "sentinel-0123abcd-cmd"
WAIT_MS = WAIT_SECONDS_MAX * 1000
# The two parts of an RDB snapshot: the header followed by the key `k`, and the end marker with the checksum disabled.
RDB_START, RDB_END = b"REDIS0009\x00\x01k\x01v", b"\xff" + bytes(8)


def primary(**options: object) -> Redis:
    return Redis(**{"repl_diskless_sync": "no", "repl_diskless_sync_delay": 0, "hz": 100, **options})


def promote(address: Address) -> bytes:
    return ask(address, "REPLICAOF", "NO", "ONE")


@contextlib.contextmanager
def scripted_primary(replica: Address) -> Iterator[socket.socket]:
    """Makes the dht at `replica` follow a fake primary, and yields the primary's end of the connection.

    At that point, the primary has sent a whole snapshot except for its last bytes, `RDB_END`.
    """
    with socket.create_server(("127.0.0.1", claim())) as listener:
        listener.settimeout(WAIT_SECONDS_MAX)
        assert ask(replica, "REPLICAOF", *listener.getsockname()) == b"OK"
        with listener.accept()[0] as link:
            link.settimeout(WAIT_SECONDS_MAX)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.sendall(b"+OK\r\n" * 4 + b"+FULLRESYNC %b 0\r\n" % (b"a" * 40))
            link.sendall(b"$%d\r\n%b" % (len(RDB_START + RDB_END), RDB_START))
            until(lambda: info(replica)["replicaof_copy"] == "partial", "the first key")
            yield link


class Durable(Server):
    """One dht with a data directory in `folder`."""

    def __init__(self, folder: Path):
        super().__init__()
        self.folder = folder

    def restart(self, *options: object) -> Address:
        if self.process:
            self.kill()
        self.options = ("--data", self.folder / "data", *options)
        return self.start().resp


@pytest.fixture
def node(tmp_path: Path) -> Durable:
    return Durable(tmp_path)


def test_replica_copies_everything_and_refuses_writes() -> None:
    with primary(repl_diskless_sync="yes") as redis, Server() as dht, Wire(redis.resp) as source:
        ask_all(source, [["FUNCTION", "LOAD", LIBRARY], ["SADD", "large", *range(50_000)], ["RPUSH", "jobs", 1]])
        with Wire(dht.resp) as blocked, Wire(dht.resp) as queued, Wire(dht.resp) as subscriber:
            subscriber.ask("SUBSCRIBE", "news")
            ask_all(queued, [["SET", "old", 1], ["MULTI"], ["SET", "a", 1]])
            blocked.send(stream("BLPOP jobs 0"))
            until(lambda: info(dht.resp, "clients")["blocked_clients"] == "1", "BLPOP")
            follow(dht.resp, redis.resp)
            assert blocked.reply().startswith(b"-UNBLOCKED") and b"READONLY" in queued.ask("EXEC")
            ask_all(source, [["PUBLISH", "news", "hello"], ["SET", "a", 5, "EX", 9999], ["SELECT", 3], ["INCR", "b"]])
            assert source.ask("WAIT", 1, WAIT_MS) == b":1\r\n" and ask(dht.resp, "GET", "a") == b"5"
            assert decoded(subscriber.reply())[2] == b"hello"
        for write in ["SET a 1", "SET b 1", "MSET a 1 b 1", "FLUSHALL", "BLPOP jobs 0", "EVAL redis.call('del','a') 0"]:
            assert ask(dht.resp, *write.split()).startswith(b"READONLY"), write
        assert ask(dht.resp, "EVAL", "return redis.call('get','a')", 0) == b"5"
        assert ask(dht.resp, "ROLE")[:4] == [b"slave", b"127.0.0.1", redis.resp[1], b"connected"]
        assert ask(dht.resp, "SLAVEOF", *redis.resp) == b"OK Already connected to specified master"
        with urllib.request.urlopen(f"http://{dht.keys['metrics']}/metrics", timeout=WAIT_SECONDS_MAX) as page:
            assert b"ringwise_dht_replicaof_full_syncs_total" in page.read()
        check_equal(dht.resp, redis.resp)
        assert source.ask("FAILOVER") == b"+OK\r\n"
        until(lambda: info(redis.resp)["master_failover_state"] == "no-failover", "the end of FAILOVER")
        assert ask(dht.resp, "INCR", "a") == 6 and ask(redis.resp, "INCR", "a").startswith(b"READONLY")


def test_only_the_primary_expires_keys_and_promotion_applies_whole_transactions() -> None:
    with Server() as dht, scripted_primary(dht.resp) as link, Wire(dht.resp) as client:
        link.sendall(RDB_END + stream(f"SET late 1 PXAT {int(time.time()) * 1000 - 1}", "SET gone 1 PXAT 1"))
        until(lambda: ask(dht.resp, "DBSIZE") == 3, "the keys")
        assert ask_all(client, [["GET", "late"], ["EXISTS", "late"], ["KEYS", "l*"]]) == [None, 0, []]
        link.sendall(stream("INCR late", "PERSIST late"))
        for _ in range(50):
            link.sendall(stream("MULTI", "INCR a", "INCR b", "EXEC") * 200)
            assert len(set(decoded(client.ask("MGET", "a", "b")))) == 1
        # A promotion applies only the bytes that dht has received. Let dht catch up first, so that the next bytes are
        # not held back by a full TCP window.
        until(lambda: ask(dht.resp, "GET", "b") == b"10000", "the transactions")
        link.sendall(stream("MULTI", "INCR a", "INCR b", "EXEC") * 200 + stream("MULTI", "INCR a"))
        assert promote(dht.resp) == b"OK"
        assert ask(dht.resp, "MGET", "late", "a", "b") == [b"2", b"10200", b"10200"]
        until(lambda: ask(dht.resp, "DBSIZE") == 4, "the expiry")


def test_expiry_of_a_watched_key_aborts_a_transaction_on_a_replica() -> None:
    with Server() as dht, scripted_primary(dht.resp) as link, Wire(dht.resp) as client:

        def watch_a_live_key() -> bool:
            link.sendall(stream(f"SET soon 1 PXAT {int(time.time() * 1000) + 300}"))
            time.sleep(0.1)
            return bool(ask_all(client, [["UNWATCH"], ["WATCH", "soon"], ["EXISTS", "soon"]])[-1] == 1)

        link.sendall(RDB_END)
        until(watch_a_live_key, "a key that has not expired yet")
        until(lambda: ask(dht.resp, "EXISTS", "soon") == 0, "the expiry")
        assert ask_all(client, [["MULTI"], ["GET", "soon"], ["EXEC"]])[-1] is None


def test_lost_link_and_failover_of_the_source_need_no_snapshot() -> None:
    with primary() as first, primary() as second, Server() as dht, Wire(first.resp) as source:
        follow(second.resp, first.resp)
        ask_all(source, [["SELECT", 2], ["INCR", "n"], ["WAIT", 1, WAIT_MS]])
        # `second` forwards the replication stream of `first` unchanged, and inserts no SELECT for a new replica. dht
        # must therefore learn from the snapshot that database 2 is selected.
        follow(dht.resp, second.resp)
        source.ask("INCR", "n")
        ask(second.resp, "CLIENT", "KILL", "TYPE", "replica")
        ask_all(source, [["INCR", "n"], ["WAIT", 1, WAIT_MS]])
        check_equal(dht.resp, second.resp)
        follow(dht.resp, first.resp)
        ask(first.resp, "CONFIG", "SET", "repl-ping-replica-period", 3600)
        catch_up(second.resp, first.resp)
        promote(second.resp)
        ask(second.resp, "INCR", "n")
        follow(dht.resp, second.resp)
        check_equal(dht.resp, second.resp)
        assert info(dht.resp)["master_replid"] == info(second.resp)["master_replid"]
        assert info(dht.resp)["replicaof_full_syncs"] == "1"


def test_wrong_primary_or_password_destroys_nothing() -> None:
    with primary() as redis, Server() as dht:
        ask(dht.resp, "SET", "own", 1)
        ask(redis.resp, "ACL", "SETUSER", "copy", "on", ">secret", "+psync", "+replconf")
        assert ask(dht.resp, "REPLICAOF", "127.0.0.1", 70000) == b"ERR Invalid master port"
        cases = [(("127.0.0.1", claim()), "", "refuses"), (dht.resp, "", "itself"), (redis.resp, "x", "WRONGPASS")]
        for address, password, error in cases:
            assert ask(dht.resp, "CONFIG", "SET", "masteruser", "copy", "masterauth", password) == b"OK"
            assert ask(dht.resp, "CONFIG", "SET", "replicaof", "{} {}".format(*address)) == b"OK"
            await_error(dht.resp, error)
            assert promote(dht.resp) == b"OK" and ask(dht.resp, "GETSET", "own", 1) == b"1"
        ask(dht.resp, "CONFIG", "SET", "masterauth", "secret")
        follow(dht.resp, redis.resp)


def status_of(server: Server, path: str) -> int:
    return requests.get(f"http://{server.keys['metrics']}{path}", timeout=WAIT_SECONDS_MAX).status_code


def test_change_that_cannot_be_applied_stops_replication() -> None:
    cases = {
        "JSON.SET doc $ 1": "modules",
        "NOSUCH k": "does not have",
        "SELECT 16": "database 16",
        "LPUSH k 1": "WRONGTYPE",
        f"SET k {'x' * 2000}": "--max-value",
    }
    with Server("--max-value", "1kb") as dht:
        for command, error in cases.items():
            with scripted_primary(dht.resp) as link:
                link.sendall(RDB_END + stream("SET before 1", command, "SET after 1"))
                await_error(dht.resp, error)
                assert ask(dht.resp, "MGET", "before", "after") == [b"1", None]
                assert b"REPLICATION PROMOTE" in promote(dht.resp)
        with primary() as redis:
            ask(redis.resp, "SET", "long", "x" * 2000)
            ask(dht.resp, "REPLICAOF", *redis.resp)
            await_error(dht.resp, 'key "long"')
            ask(redis.resp, "SET", "long", "x")
            follow(dht.resp, redis.resp)
            ask(dht.resp, "CONFIG", "SET", "maxmemory", 1)
            ask(redis.resp, "SET", "more", 1)
            await_error(dht.resp, "maxmemory")


def test_half_loaded_copy_is_not_promoted_after_a_crash(node: Durable) -> None:
    dht = node.restart()
    with scripted_primary(dht):
        assert b"REPLICATION PROMOTE" in promote(dht) and ask(dht, "SAVE") == b"OK"
        dht = node.restart()
    for request in ["GET a", "GET b", "DBSIZE", "SET a 1", "EVAL return(1) 0"]:
        assert ask(dht, *request.split()).startswith(b"LOADING"), request
    assert b"REPLICATION PROMOTE" in promote(dht) and info(dht, "persistence")["loading"] == "1"
    assert ask(dht, "REPLICATION", "PROMOTE") == b"OK" and ask(dht, "GETSET", "k", 1) == b"v"


def test_copy_that_awaits_a_new_snapshot_is_not_promoted() -> None:
    with primary() as redis, Server() as dht:
        follow(dht.resp, redis.resp)
        ask(redis.resp, "CONFIG", "SET", "repl-backlog-size", 16384, "rdb-key-save-delay", WAIT_MS * 1000)
        ask(dht.resp, "REPLICAOF", "127.0.0.1", claim())
        for _ in range(4):
            ask(redis.resp, "SET", "missed", "x" * 100_000)
        ask(dht.resp, "REPLICAOF", *redis.resp)
        until(lambda: info(dht.resp)["replicaof_full_syncs"] == "2", "the announcement")
        reply = promote(dht.resp)
        # FLUSHALL kills Redis's child process, which is still writing the deliberately slow snapshot.
        ask(redis.resp, "FLUSHALL")
        assert b"REPLICATION PROMOTE" in reply


def test_restart_resumes_and_does_not_undo_the_promotion(node: Durable) -> None:
    with primary() as redis:
        for _ in range(2):
            ask(redis.resp, "INCR", "n")
            dht = node.restart("--replicaof", *redis.resp)
            check_equal(dht, redis.resp)
            with Wire(redis.resp) as source:
                assert ask_all(source, [["INCR", "n"], ["WAIT", 1, WAIT_MS]])[1] == 1
        assert info(redis.resp, "stats")["sync_full"] == "1" and promote(dht) == b"OK"
        assert ask(node.restart("--replicaof", *redis.resp), "INCR", "n") == 5
        until(lambda: "replicaof is ignored" in node.log(), "the warning")


def test_promotion_without_a_primary_overrides_a_later_setting(node: Durable) -> None:
    with primary() as redis:
        dht = node.restart()
        assert ask(dht, "SET", "k", "v") == promote(dht) == b"OK"
        dht = node.restart("--replicaof", *redis.resp)
        until(lambda: "replicaof is ignored" in node.log(), "the warning")
        assert ask(dht, "APPEND", "k", "w") == 2


def test_setting_applies_only_to_a_new_cluster() -> None:
    with primary() as redis, primary() as other, Cluster(DHT) as cluster:
        ask(redis.resp, "SET", "k", "v")
        # The node loads the files of a Redis replica first, which must not count as the cluster's own data.
        cluster.data(1).mkdir(0o700)
        (cluster.data(1) / "dump.rdb").write_bytes(b"REDIS0009\x00\x03old\x01v" + RDB_END)
        conf = cluster.folder / "redis.conf"
        conf.write_text(f"dir {cluster.data(1)}\n")
        cluster.add(1, None, "--config", conf, "--replicaof", *redis.resp)
        assert "loaded 1 keys" in cluster.log(1).read_text()
        until(lambda: ask(cluster.addresses[1], "GET", "k") == b"v", "the key")
        cluster.kill(1)
        cluster.commands[1][-2:] = other.resp
        cluster.start(1)
        until(lambda: "replicaof is ignored" in cluster.log(1).read_text(), "the warning")
        assert ask(redis.resp, "SET", "k", "w") == b"OK"
        until(lambda: ask(cluster.addresses[1], "GET", "k") == b"w", "a write of the first primary")


def test_stale_setting_does_not_replace_the_data_of_a_cluster() -> None:
    with primary() as redis, Cluster(DHT, *QUICK_ELECTIONS) as cluster:
        cluster.add(1, None)
        for node in (2, 3):
            cluster.add(node, 1, "--replicaof", *redis.resp)
        cluster.settle()

        def check_keeps_data(node: int) -> None:
            until(lambda: ask(cluster.addresses[node], "SET", "other", 1) == b"OK", "a write")
            until(lambda: ask(cluster.addresses[node], "GET", "probe") == b"1", "the earlier key")

        for node in cluster.members:
            cluster.kill(node)
        for node in (2, 3):
            cluster.start(node)
        survivor = cluster.leader()
        check_keeps_data(survivor)
        cluster.kill(5 - survivor)
        # The node may restart before it replies, so its log shows whether the recovery has begun.
        until(
            lambda: (
                "requested a recovery" in cluster.log(survivor).read_text()
                or ask(cluster.addresses[survivor], "REPLICATION", "RECOVER") == b"OK"
            ),
            "the recovery",
        )
        check_keeps_data(survivor)
        assert info(redis.resp, "stats")["sync_full"] == "0"


def test_sentinel_cannot_undo_the_promotion() -> None:
    def demote(address: Address, name: str, target: Address) -> bytes | list:
        """Sends the transaction of a Sentinel, and returns the reply to its EXEC."""
        requests = [["SLAVEOF", *target], ["CONFIG", "REWRITE"], ["CLIENT", "KILL", "TYPE", "normal"]]
        with Wire(address) as wire:
            return ask_all(wire, [["CLIENT", "SETNAME", name], ["MULTI"], *requests, ["EXEC"]])[-1]

    def check_refused(address: Address) -> None:
        for name in (SENTINEL, ""):
            until(lambda name=name: b"from a Sentinel" in demote(address, name, redis.resp), "the refusal")
        with Wire(address) as wire:
            replies = ask_all(wire, [["CLIENT", "SETNAME", SENTINEL], ["REPLICAOF", *redis.resp], ["GET", "new"]])
        assert b"from a Sentinel" in replies[1] and replies[2] == b"1", replies

    with primary() as old, primary() as redis, Cluster(DHT, *STABLE_ELECTIONS) as cluster:
        cluster.form()
        leader = cluster.addresses[cluster.leader()]
        follow(leader, old.resp)
        assert demote(leader, SENTINEL, redis.resp)[0] == b"OK"
        catch_up(leader, redis.resp)
        assert promote(leader) == ask(leader, "SET", "new", 1) == b"OK"
        with Wire(leader) as bystander:
            bystander.ask("PING")
            for address in cluster.addresses.values():
                check_refused(address)
            assert decoded(bystander.ask("PING")) == b"PONG"
        cluster.kill(cluster.leader())
        leader = cluster.addresses[cluster.leader()]
        check_refused(leader)
        follow(leader, redis.resp)


def test_redis_conf_with_tls_and_password(node: Durable) -> None:
    authority, port = Authority(), claim()
    pair = authority.issue("redis")
    files = {"tls-cert-file": pair.cert, "tls-key-file": pair.key, "tls-ca-cert-file": authority.cert}
    with primary(tls_port=port, **files) as redis:
        ask(redis.resp, "SET", "k", "v")
        ask(redis.resp, "CONFIG", "SET", "requirepass", "two words")
        settings = {"slaveof": f"localhost {port}", "masterauth": '"two words"', "tls-replication": "yes", **files}
        conf = node.folder / "redis.conf"
        conf.write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
        dht = node.restart("--config", conf)
        until(lambda: ask(dht, "GET", "k") == b"v", "the key")
        assert promote(dht) == b"OK"


def test_new_leader_carries_on() -> None:
    with primary() as redis, Cluster(DHT, *QUICK_ELECTIONS) as cluster, Wire(redis.resp) as source:
        cluster.form()

        def through_any(*words: object) -> bytes:
            return ask(cluster.addresses[max(cluster.processes)], *words)

        until(lambda: through_any("REPLICAOF", *redis.resp).startswith(b"OK"), "REPLICAOF")
        writes = [["INCR", f"n{number % 7}"] for number in range(700)]
        for disturb in [lambda node: ask(cluster.addresses[node], "FAILOVER"), cluster.kill]:
            ask_all(source, [*writes, ["WAIT", 1, WAIT_MS], *writes])
            disturb(cluster.leader())
        assert ask_all(source, [*writes, ["WAIT", 1, WAIT_MS]])[-1] == 1
        until(lambda: through_any("SET", "a", 1).startswith(b"READONLY"), "READONLY")
        until(lambda: through_any("ACL", "SETUSER", "ann") == b"OK", "a change of the users")
        until(lambda: b"REPLICAOF NO ONE" in through_any("SHARDING", "REBALANCE", "CONFIRM"), "the refusal")
        until(lambda: through_any("REPLICAOF", "NO", "ONE") == b"OK", "the promotion")
        until(lambda: through_any("MGET", *(f"n{number}" for number in range(7))) == [b"500"] * 7, "the counters")
        until(lambda: through_any("SET", "a", 1) == b"OK", "a write")
        # Restart the killed node, because a leader creates the second shard only after every member has reported which
        # version of dht it runs.
        [killed] = set(cluster.members) - set(cluster.processes)
        cluster.start(killed)
        cluster.add(4, cluster.leader(), "--shard", "second")

        def through_leader(*words: object) -> bytes:
            return ask(cluster.addresses[cluster.leader(FIRST_THREE)], *words)

        until(lambda: b"second" in through_leader("SHARDING", "STATUS"), "the second shard")
        until(lambda: b"several shards" in through_leader("REPLICAOF", *redis.resp), "the refusal")
