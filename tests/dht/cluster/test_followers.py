"""Tests ordinary clients that connect to a follower in a cluster of three nodes.

It covers every kind of request, READONLY, and changes of the leader.
"""

import contextlib
import json
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.processes import freeze
from support.programs import DHT
from support.resp import Error, Wire, decoded, encoded
from support.timeouts import SLOW_ELECTIONS, STABLE_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import Cluster
from dht.cluster.shards import pipeline, stream
from dht.framed import Client as FramedClient

pytestmark = pytest.mark.quick

PASSWORD = "correct-horse"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(DHT, *STABLE_ELECTIONS, password=PASSWORD) as three:
        three.form()
        yield three


@pytest.fixture
def leader(cluster):
    return cluster.leader()


@pytest.fixture
def follower(cluster):
    return cluster.followers()[0]


class Client(Wire):
    """An authenticated connection. A request is a string of words, and its reply is decoded."""

    def __init__(self, cluster: Cluster, node: int):
        super().__init__(cluster.addresses[node])
        assert self("AUTH " + PASSWORD) == b"OK"

    def write(self, *requests: str) -> None:
        self.send(stream(*requests))

    def read(self):
        return decoded(self.reply())

    def pipeline(self, *requests: str) -> list:
        return pipeline(self, *requests)

    def __call__(self, request: str):
        return self.pipeline(request)[0]


def test_local_and_forwarded_requests_keep_their_order(cluster, follower):
    host = [b"bind", cluster.host(follower).encode()]
    with Client(cluster, follower) as client:
        replies = client.pipeline(*["INCR n", "ECHO x", "CONFIG GET bind", "SELECT 1", "GET n", "SELECT 0"] * 20)
        assert replies == [reply for n in range(1, 21) for reply in (n, b"x", host, b"OK", None, b"OK")]
        client.send(b"GET n\r\n\r\n*1\r\n$x\r\n")
        assert client.until_closed() == b"$2\r\n20\r\n-ERR Protocol error: invalid bulk length\r\n"


def test_the_leader_knows_the_client_and_can_close_it(cluster, leader, follower):
    with Client(cluster, follower) as client:
        address = "{}:{}".format(*client.socket.getsockname())
        client.pipeline("CLIENT SETNAME first", "GET k", "HELLO 3 SETNAME second", "SELECT 2")
        assert {f"addr={address}", "name=second", "db=2", "resp=3"} <= set(client("CLIENT INFO").decode().split())
        assert cluster.ask(leader, "CLIENT", "KILL", "ADDR", address) == 1
        assert client.until_closed() == b""


def test_only_authenticated_clients_reach_the_leader(cluster, leader, follower):
    with Wire(cluster.addresses[follower]) as stranger:
        assert stranger.ask("GET", "k").startswith(b"-NOAUTH")
    with Wire(cluster.addresses[leader]) as stranger:
        settings = (b"\2\0", "127.0.0.1:1", "default", b"\0", 2, "", "", "")
        assert stranger.ask("DHT.PIPE", "x" * 32, *settings).startswith(b"-ERR this node is not the leader")
        assert stranger.ask("GET", "k").startswith(b"-NOAUTH")
    with Client(cluster, follower) as client:
        replies = client.pipeline("SUBSCRIBE news", "RESET", "GET k")
        assert replies[:2] == [[b"subscribe", b"news", 1], b"RESET"] and replies[2].startswith(b"NOAUTH")


def test_transactions_and_scripts(cluster, leader, follower):
    with Client(cluster, follower) as client:
        assert client.pipeline("MULTI", "SET t 1", "PING", "INCR t", "EXEC")[-1] == [b"OK", b"PONG", 2]
        assert client("WATCH t") == cluster.ask(leader, "SET", "t", 5) == b"OK"
        assert client.pipeline("MULTI", "INCR t", "EXEC")[-1] is None
        assert client.ask("EVAL", "return redis.call('incr', KEYS[1])", 1, "t") == b":6\r\n"
        assert client.pipeline("MULTI", "SELECT 3", "EXEC", "GET t")[-1] is None
        assert client("SHUTDOWN").startswith(b"ERR this command concerns one node")


def test_a_blocked_command_is_served_or_ends_with_its_client(cluster, leader, follower):
    with Client(cluster, follower) as client:
        client.write("BRPOP jobs 0")
        cluster.await_blocked(leader, 1)
        cluster.ask(leader, "LPUSH", "jobs", "one")
        assert client.read() == [b"jobs", b"one"]
        client.write("BRPOP jobs 0", "INFO")
        cluster.await_blocked(leader, 1)
    cluster.await_blocked(leader, 0)


def test_messages_and_invalidations_arrive(cluster, leader, follower):
    with Client(cluster, follower) as subscriber, Client(cluster, follower) as cache:
        assert subscriber("SUBSCRIBE +4930123") == [b"subscribe", b"+4930123", 1]
        until(lambda: cluster.ask(leader, "PUBLISH", "+4930123", "hello") == 1)
        assert subscriber.read() == [b"message", b"+4930123", b"hello"]
        cache.pipeline("HELLO 3", "CLIENT TRACKING on", "READONLY", "GET cached")
        cluster.ask(leader, "SET", "cached", 1)
        assert cache.read() == [b"invalidate", [b"cached"]]
        assert cache.pipeline("CLIENT GETNAME", "GET cached") == [None, b"1"]


def test_large_values_reach_a_client_that_reads_late_and_has_closed_its_side(cluster, follower):
    value = bytes(range(256)) * 16_384
    with Client(cluster, follower) as client:
        client.send(encoded([b"SET", b"large", value]))
        client.write(*["GET large", "CLIENT GETNAME"] * 4, "DEL large")
        client.socket.shutdown(socket.SHUT_WR)
        assert client.until_closed() == b"+OK\r\n" + b"$%d\r\n%b\r\n$-1\r\n" % (len(value), value) * 4 + b":1\r\n"


def test_framed_text(cluster, follower):
    client = FramedClient(cluster.listener(follower, "frame"))
    with client.socket, client.incoming:
        client.send(b"auth " + PASSWORD.encode(), b"put f text", b"jump", b"get f", b"rem f")
        assert [client.reply() for _ in range(5)] == [b"SUCCESS", b"SUCCESS", b"NONE", b"text", b"SUCCESS"]


def test_readonly_reads_do_not_involve_the_leader(cluster, leader, follower):
    with Client(cluster, follower) as client:
        assert client.pipeline("SELECT 4", "READONLY", "MSET a 1 b 2") == [b"OK"] * 3
        until(lambda: client.pipeline("MGET a b", "DBSIZE") == [[b"1", b"2"], 2])
        cluster.ask(leader, "CONFIG", "RESETSTAT")
        assert client("GET a") == b"1" and b"cmdstat_get:" not in cluster.ask(leader, "INFO", "commandstats")
        assert client.pipeline("READWRITE", "GET a") == [b"OK", b"1"]
        assert b"cmdstat_get:calls=1," in cluster.ask(leader, "INFO", "commandstats")


def test_a_follower_sends_a_backup(cluster, follower):
    with Client(cluster, follower) as client:
        assert client.pipeline("SET in-backup 1", "READONLY", "REPLCONF capa eof rdb-only 1") == [b"OK"] * 3
        until(lambda: client("GET in-backup") == b"1")
        client.write("SYNC", "QUIT")
        assert b"in-backup" in client.until_closed()


def test_the_leader_cancels_the_blocked_commands_of_a_silent_follower(cluster, leader, follower):
    with Client(cluster, follower) as client:
        client.write("BRPOP jobs 0")
        cluster.await_blocked(leader, 1)
        freeze(cluster.processes[follower])
        try:
            cluster.await_blocked(leader, 0)
        finally:
            cluster.processes[follower].send_signal(signal.SIGCONT)
    until(lambda: all(member["reachable"] for node in cluster.members for member in cluster.status(node)["members"]))
    cluster.await_blocked(cluster.settle(), 0)


@contextlib.contextmanager
def counting(cluster: Cluster, node: int):
    """Keeps incrementing a key through `node` while the `with` block runs.

    Checks that every request is executed exactly once, and that the connection stays open.
    """
    key, replies, is_done = f"through-{node}", [], threading.Event()

    def count() -> None:
        with Client(cluster, node) as client:
            while not is_done.is_set():
                replies.extend(client.pipeline(*[f"INCR {key}"] * 3))

    with ThreadPoolExecutor(1) as pool:
        counter = pool.submit(count)
        try:
            until(lambda: replies or counter.done())
            yield
            so_far = len(replies)
            until(lambda: len(replies) > so_far + 3 or counter.done())
        finally:
            is_done.set()
    counter.result()
    assert replies == list(range(1, len(replies) + 1)) and int(cluster.ask(node, "GET", key)) == len(replies)


def test_a_handover_closes_only_clients_with_state_on_the_leader(cluster, leader, follower):
    old, new = leader, follower
    with Client(cluster, new) as blocked, Client(cluster, new) as watching, Client(cluster, old) as events:
        assert events("SUBSCRIBE +reboot") == [b"subscribe", b"+reboot", 1]
        assert watching("WATCH k") == b"OK"
        blocked.write("BRPOP jobs 0")
        cluster.await_blocked(old, 1)
        with counting(cluster, new), counting(cluster, old):
            assert not isinstance(cluster.ask(new, "REPLICATION", "TRANSFER", cluster.status(new)["node"]), Error)
            cluster.transfer(new)
        assert watching.until_closed() == b""
        assert events("PING") == [b"pong", b""]
        cluster.ask(old, "LPUSH", "jobs", "two")
        assert blocked.read() == [b"jobs", b"two"]


def test_sigterm_on_the_leader_is_invisible_to_clients_of_followers():
    with Cluster(DHT, *STABLE_ELECTIONS, password=PASSWORD) as cluster:
        leader = cluster.form()
        first, second = cluster.followers()
        with counting(cluster, first), counting(cluster, second):
            cluster.stop(leader)


def test_a_minority_refuses_with_a_reason():
    with Cluster(DHT, *SLOW_ELECTIONS, password=PASSWORD) as cluster:
        leader = cluster.form()
        lost, survivor = cluster.followers()
        cluster.kill(lost)
        with Client(cluster, survivor) as idle, Client(cluster, survivor) as blocked, Client(cluster, survivor) as new:
            assert idle("SET k 1") == b"OK"
            blocked.write("BRPOP jobs 0")
            cluster.await_blocked(leader, 1)
            cluster.kill(leader)
            assert blocked.until_closed() == b""
            assert new("GET k").startswith(b"CLUSTERDOWN this node cannot")
            # Each client has its own pipe to the leader, and the pipes of a killed process close one by one. The end of
            # the blocked client's pipe thus does not show that the pipe of `idle` has ended. A request that entered
            # that pipe would have an unknown outcome, and would disconnect its client. A node uses no pipe once it
            # knows that it has no leader.
            until(lambda: json.loads(idle("REPLICATION STATUS"))["leader"] is None, "the loss of the leader")
            assert idle("GET k").startswith(b"CLUSTERDOWN this node cannot reach a majority")
            begun, queued, result = idle.pipeline("MULTI", "SET k 2", "EXEC")
            assert begun == b"OK" and queued.startswith(b"CLUSTERDOWN") and result.startswith(b"EXECABORT")
            assert b"stale" in idle.pipeline("READONLY", "GET k")[1]
