"""Tests a cluster of two shards with cluster clients and with plain clients, both at rest and while slots move.

Each shard has one voter and one learner, so the leaders never change, however slow the machine is.
"""

import contextlib
import itertools
import os
import struct
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from redis.crc import key_slot
from support.certificates import Authority
from support.programs import DHT
from support.resp import Error, Wire, decoded
from support.timeouts import QUICK_ELECTIONS, STABLE_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.history import node_environment
from dht.cluster.replicas import PORT, ask
from dht.cluster.shards import CLUSTER_PORT, ShardedCluster, pipeline, stream

FRAME_PORT, TLS_PORT = PORT + 2, PORT + 3
A, A_REPLICA, B, B_REPLICA = NODES = (1, 2, 3, 4)
KEYS = [f"key:{number}" for number in range(200)]


class Shards(ShardedCluster):
    def launch_all(self, nodes: tuple[int, ...], *options: object) -> None:
        for node in nodes:
            self.launch(node, "a" if node < B else "b", "--frame-port", FRAME_PORT, *options)

    def key_of(self, leader: int) -> str:
        slots = self.ask(A, "CLUSTER", "SLOTS")
        ranges = [range(first, last + 1) for first, last, at, *_ in slots if at[0].decode() == self.at(leader)[0]]
        return next(key for key in KEYS if any(key_slot(key.encode()) in owned for owned in ranges))

    def moved(self, key: str, node: int, port: int = CLUSTER_PORT) -> bytes:
        return f"MOVED {key_slot(key.encode())} {self.at(node)[0]}:{port}".encode()


def output(*command: object, **options: object) -> str:
    return subprocess.check_output(list(map(str, command)), text=True, timeout=WAIT_SECONDS_MAX, **options)


@contextlib.contextmanager
def counting(shards: Shards) -> Iterator[None]:
    """Sends pipelined increments through every node while the `with` block runs.

    If a request is reordered, lost or repeated, the replies differ from the expected counts and the test fails.
    """
    stop = threading.Event()

    def count(node: int) -> None:
        with shards.connect(node) as wire:
            _, first = pipeline(wire, f"SELECT {node}", f"GET {KEYS[0]}")
            for base in itertools.count(int(first or 0), 3):
                lines = [line for key in KEYS for line in (f"INCR {key}", "MULTI", f"INCR {key}", "EXEC")]
                expected = [base + 1, b"OK", b"QUEUED", [base + 2]] * len(KEYS) + [base + 3] * len(KEYS)
                replies = pipeline(wire, *lines, *(f"INCR {key}" for key in KEYS))
                assert replies == expected, [pair for pair in zip(replies, expected, strict=True) if pair[0] != pair[1]]
                [keys] = pipeline(wire, "KEYS *")
                assert keys.startswith(b"TRYAGAIN") if isinstance(keys, Error) else len(keys) == len(KEYS), keys
                if stop.is_set():
                    return

    with ThreadPoolExecutor(len(NODES)) as pool:
        results = pool.map(count, NODES)
        try:
            yield
        finally:
            stop.set()
        list(results)


@contextlib.contextmanager
def two_shards(*options: str) -> Iterator[Shards]:
    """Starts all nodes, sets each of KEYS to 1, and spreads the slots over both shards."""
    with Shards(DHT, *options) as shards:
        shards.launch_all(NODES, "--cluster-client-port", CLUSTER_PORT)
        assert shards.ask(B_REPLICA, "MSET", *(word for key in KEYS for word in (key, 1))) == b"OK"
        with shards.connect(A_REPLICA) as wire:
            assert pipeline(wire, "MULTI", "SELECT 1", "MGET a b", "EXEC")[-1] == [b"OK", [None, None]]
        with counting(shards):
            shards.move(B, "REBALANCE")
        yield shards


@pytest.fixture(scope="module")
def shards() -> Iterator[Shards]:
    with two_shards(*STABLE_ELECTIONS) as both:
        yield both


def test_cluster_tools_and_libraries_reach_every_shard(shards: Shards) -> None:
    for host, port in (shards.at(A, PORT), shards.at(B_REPLICA)):
        report = output("redis-cli", "--cluster", "check", f"{host}:{port}")
        assert f"{shards.ask(B, 'DBSIZE')} keys in 2 masters" in report and "All nodes agree" in report, report
        assert output("redis-cli", "-c", "-h", host, "-p", port, "GET", shards.key_of(B)) == "1\n"
        assert "SET" in output("redis-benchmark", "--cluster", "-h", host, "-p", port, "-c", 2, "-n", 50, "-t", "set")
        with redis.RedisCluster(host, port) as client:
            assert client.mget_nonatomic(KEYS) == [b"1"] * len(KEYS) and len(client.get_replicas()) == 2
            assert len(list(client.scan_iter(count=100))) == shards.ask(A, "DBSIZE")
        output("node", Path(__file__).with_name("shard_clients.js"), host, port, env=node_environment())


def test_cluster_clients_are_redirected(shards: Shards) -> None:
    own, other = shards.key_of(A), shards.key_of(B)
    with Wire(shards.at(A)) as wire:
        assert pipeline(wire, f"GET {other}", f"SSUBSCRIBE {other}") == [shards.moved(other, B)] * 2
        _, moved, aborted = pipeline(wire, "MULTI", f"GET {other}", "EXEC")
        assert moved == shards.moved(other, B) and aborted.startswith(b"EXECABORT")
        assert wire.ask("MGET", own, other).startswith(b"-CROSSSLOT")
        assert b"redis_mode:cluster" in wire.ask("INFO") and b"cluster" in wire.ask("HELLO")
    assert shards.ask(A, "WAIT", 1, 0) == 1
    with Wire(shards.at(A_REPLICA)) as wire:
        replies = pipeline(wire, f"GET {own}", "READONLY", f"GET {own}", f"DEL {own}", f"GET {other}")
        assert replies == [shards.moved(own, A), b"OK", b"1", shards.moved(own, A), shards.moved(other, B)], replies
    [replica] = shards.ask(A, "CLUSTER", "REPLICAS", shards.ask(B, "CLUSTER", "MYID"))
    assert replica.startswith(shards.ask(B_REPLICA, "CLUSTER", "MYID"))
    assert len({shards.ask(node, "CLUSTER", "MYSHARDID") for node in NODES}) == 2
    assert other.encode() in shards.ask(A, "CLUSTER", "GETKEYSINSLOT", key_slot(other.encode()), 100)
    assert b"--join" in shards.ask(A, "CLUSTER", "MEET", *shards.at(B))


@pytest.mark.parametrize("node", [A, A_REPLICA], ids=["leader", "replica"])
def test_the_requests_of_plain_clients_are_forwarded(shards: Shards, node: int) -> None:
    own, other = shards.key_of(A), shards.key_of(B)
    with shards.connect(node) as wire, redis.Redis(*shards.addresses[node], db=9) as client:
        assert pipeline(wire, "SELECT 9", "FLUSHDB", "RANDOMKEY", f"GET {other}") == [b"OK", b"OK", None, None]
        assert pipeline(wire, *(f"SET {key} 5" for key in KEYS), "DBSIZE", "WAIT 1 0")[-2:] == [len(KEYS), 1]
        assert sorted(client.keys()) == sorted(client.scan_iter()) == sorted(key.encode() for key in KEYS)
        assert client.randomkey().decode() in KEYS and client.eval("return redis.call('INCR', KEYS[1])", 1, other) == 6
        assert wire.ask("MGET", own, other).startswith(b"-CROSSSLOT")
        assert pipeline(wire, "MULTI", f"DEL {own}", f"DEL {other}", "EXEC")[-1].startswith(b"CROSSSLOT")
        assert b"cluster client" in wire.ask("CLIENT", "TRACKING", "ON")
        for key in (own, other):
            for ending, expected in (("PING", None), ("UNWATCH", [2])):
                assert wire.ask("WATCH", key) == b"+OK\r\n" and client.set(key, 1)
                assert pipeline(wire, ending, "MULTI", f"INCR {key}", "EXEC")[-1] == expected
            assert pipeline(wire, f"WATCH {key}", "MULTI", f"INCR {key}", "EXEC")[-1] == [3]
        crowd = {f"{{{other}}}:{number}".encode(): 1 for number in range(3000)}
        assert client.mset(crowd) and sorted(client.scan_iter("{*")) == sorted(crowd)
        large = os.urandom(1 << 20)
        assert client.set(other, large)
        assert pipeline(wire, *[f"GET {own}", f"GET {other}"] * 10) == [b"3", large] * 10
        wire.send(stream("CLIENT REPLY SKIP", f"DEL {other}"))
        assert wire.ask("HELLO", 3) and wire.ask("GET", other) == b"_\r\n"
    with shards.connect(node) as wire:
        wire.send(stream(f"BLPOP {{{other}}}:abandoned 0", "PING"))
        shards.await_blocked(B, 1)
    shards.await_blocked(B, 0)
    with Wire(shards.at(node, FRAME_PORT)) as wire:
        wire.send(struct.pack(">I", 4 + len(other)) + f"get {other}".encode())
        assert wire.socket.makefile("rb").read(5) == b"\0\0\0\x011"


def test_a_message_follows_earlier_writes(shards: Shards) -> None:
    with shards.connect(A) as subscriber, shards.connect(A) as writer:
        subscriber.ask("SUBSCRIBE", "news")
        assert shards.ask(B, "CLIENT", "PAUSE", 600_000, "WRITE") == b"OK"
        writer.send(stream(f"SET {shards.key_of(B)} 1", "PUBLISH news written"))
        shards.await_blocked(B, 1)
        shards.ask(A, "PUBLISH", "news", "paused")
        shards.ask(B, "CLIENT", "UNPAUSE")
        assert [decoded(subscriber.reply())[2] for _ in range(2)] == [b"paused", b"written"]


def test_sentinel_clients_reach_every_shard(shards: Shards) -> None:
    [name] = (fields[1].decode() for fields in shards.ask(B_REPLICA, "SENTINEL", "MASTERS"))
    sentinel = redis.Sentinel([shards.addresses[B_REPLICA]])
    assert sentinel.discover_master(name) == shards.addresses[B]
    for client in (sentinel.master_for(name), sentinel.slave_for(name)):
        with client:
            assert [client.get(shards.key_of(leader)) for leader in (A, B)] == [b"1"] * 2


def check_clients_follow_a_drain(shards: Shards) -> None:
    tag = "{" + shards.key_of(B) + "}"
    with contextlib.ExitStack() as stack:
        plain = [stack.enter_context(shards.connect(node)) for node in NODES]
        redirected, subscriber, watcher = (
            stack.enter_context(Wire(at)) for at in (shards.at(B), shards.at(B), shards.addresses[A])
        )
        for wire in (*plain, redirected):
            wire.send(stream(f"BLPOP {tag}:list 600", "PING"))
        reader = stack.enter_context(shards.connect(A))
        reader.send(stream(f"XREAD BLOCK 600000 STREAMS {tag}:stream $"))
        shards.await_blocked(B, len(plain) + 2)
        subscriber.ask("SSUBSCRIBE", tag)
        plain_subscriber = stack.enter_context(shards.connect(B_REPLICA))
        plain_subscriber.ask("SSUBSCRIBE", tag)
        watcher.ask("WATCH", tag)
        scan = stack.enter_context(redis.Redis(*shards.addresses[B])).scan_iter()
        scanned = set(itertools.islice(scan, len(KEYS) * 3 // 4))
        with counting(shards):
            shards.move(B, "DRAIN", "b")
        assert scanned | set(scan) == set(shards.ask(A, "KEYS", "*"))
        assert decoded(redirected.reply()) == shards.moved(tag, A)
        assert decoded(subscriber.reply()) == [b"sunsubscribe", tag.encode(), 0]
        ask(shards.at(A), "SPUBLISH", tag, "moved")
        assert decoded(plain_subscriber.reply()) == [b"smessage", tag.encode(), b"moved"]
        assert pipeline(watcher, "MULTI", f"INCR {tag}", "EXEC")[-1] is None
        assert shards.ask(B, "XADD", f"{tag}:stream", "*", "field", "value") in reader.reply()
        shards.ask(B, "RPUSH", f"{tag}:list", *["job"] * len(plain))
        for wire in plain:
            assert decoded(wire.reply())[1] == b"job" and wire.reply() == b"+PONG\r\n"
    assert shards.ask(B_REPLICA, "EXISTS", *KEYS) == len(KEYS)


def check_a_lost_shard_fails_only_its_keys(shards: Shards) -> None:
    kept, lost = shards.key_of(A), shards.key_of(B)
    shards.kill(B)
    until(lambda: b"master,fail" in shards.ask(A_REPLICA, "CLUSTER", "NODES"), "the failure flag")
    for node in (A, B_REPLICA):
        with shards.connect(node) as wire:
            refused, value, size = pipeline(wire, f"INCR {lost}", f"GET {kept}", "DBSIZE")
            assert refused.startswith(b"CLUSTERDOWN") and value == b"1" and isinstance(size, Error), (refused, value)


def test_clients_follow_a_drain_and_a_lost_shard_fails_only_its_keys() -> None:
    # Requests for the lost shard are refused only after six election timeouts.
    with two_shards(*QUICK_ELECTIONS) as shards:
        check_clients_follow_a_drain(shards)
        shards.move(B, "REBALANCE", "INCLUDE", "b")
        check_a_lost_shard_fails_only_its_keys(shards)


def test_the_cluster_client_port_accepts_tls() -> None:
    authority = Authority()
    options = ["--cluster-client-port", CLUSTER_PORT, "--tls-port", TLS_PORT, *authority.issue("node").server_options()]
    tls = {"ssl": True, "ssl_ca_certs": authority.cert, "ssl_check_hostname": False}
    with Shards(DHT, *STABLE_ELECTIONS) as shards:
        shards.launch_all((A, B), *options)
        for port, expected in ((TLS_PORT, 1), (CLUSTER_PORT, 2)):
            with redis.RedisCluster(*shards.at(B, port), **tls) as client:
                assert client.incr("key") == expected and client.get_node_from_key("key").port == CLUSTER_PORT
        assert ask(shards.at(B), "GET", "key") == shards.moved("key", A)


def test_the_ordinary_ports_can_be_announced() -> None:
    authority = Authority()
    options = ["--cluster-announce", "node", "--tls-port", TLS_PORT, *authority.issue("node").server_options()]
    tls = {"ssl": True, "ssl_ca_certs": authority.cert, "ssl_check_hostname": False}
    with Shards(DHT, *STABLE_ELECTIONS) as shards:
        users = shards.folder / "users.acl"
        users.write_text("user default on nopass ~* &* +@all\nuser reader on >secret ~* +get +eval\n")
        shards.launch_all((A, B), *options, "--tls-links", "off", "--aclfile", users)
        with shards.connect(B) as wire:
            before, _, after = pipeline(wire, "INCR key", "CLUSTER SLOTS", "INCR key")
            assert (before, after) == (1, shards.moved("key", A, PORT))
        with redis.RedisCluster(*shards.at(B, TLS_PORT), **tls) as client:
            assert client.incr("key") == 2 and client.get_node_from_key("key").port == TLS_PORT
        with shards.connect(B) as wire:
            assert pipeline(wire, "INCR key", "AUTH reader secret", "GET key") == [3, b"OK", b"3"]
            assert b"'del'" in wire.ask("EVAL", "return redis.call('del', KEYS[1])", 1, "key")
