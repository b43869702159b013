"""Tests `--sentinel-port`, on which a replicated node acts only as a Sentinel."""

import contextlib

import redis
from support.certificates import Authority
from support.ports import own_host
from support.programs import DHT
from support.resp import Wire, decoded
from support.timeouts import SLOW_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import FIRST_THREE, PORT, Cluster, ask

SENTINEL_PORT = PORT + 1
TLS_PORT = PORT + 2
PASSWORD = "correct-horse"
ROLE = [b"sentinel", [b"mymaster"]]
FIND_MASTER = ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
OPTIONS = ["--sentinel-port", SENTINEL_PORT, *SLOW_ELECTIONS]


def sentinel(cluster, node):
    return cluster.addresses[node][0], SENTINEL_PORT


def fields(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


def check_commands(cluster, node, leader):
    host = cluster.addresses[leader][0]
    with Wire(sentinel(cluster, node)) as wire:
        assert decoded(wire.ask("ROLE")) == ROLE
        hello = fields(decoded(wire.ask("HELLO", 2)))
        assert hello[b"mode"] == b"sentinel" and b"role" not in hello, hello
        info = decoded(wire.ask("INFO")).decode().split()
        master = f"master0:name=mymaster,status=ok,address={host}:{PORT},slaves=2,sentinels=3"
        assert {"redis_mode:sentinel", f"tcp_port:{SENTINEL_PORT}", master} <= set(info), info
        assert decoded(wire.ask("INFO", "replication", "keyspace")) == b""
        for request in [
            "GET a",
            "SET a 1",
            "MULTI",
            "EVAL return 0",
            "PUBLISH a b",
            "CONFIG GET *",
            "REPLICAOF NO ONE",
        ]:
            assert wire.ask(*request.split()).startswith(b"-ERR unknown command"), request
        assert wire.ask("CLIENT", "PAUSE", 1).startswith(b"-ERR")
        others = map(fields, decoded(wire.ask("SENTINEL", "SENTINELS", "mymaster")))
        expected = {sentinel(cluster, other) for other in FIRST_THREE if other != node}
        assert {(other[b"ip"].decode(), int(other[b"port"])) for other in others} == expected


def sees_all_voters(status):
    return sum(member["reachable"] and member["role"] != "learner" for member in status["members"]) == len(FIRST_THREE)


def is_sentinel(at):
    """The port may be closed, but it must never give another answer."""
    with contextlib.suppress(OSError):
        assert ask(at, "ROLE") == ROLE
        return True
    return False


def test_the_port_is_a_sentinel_in_every_state_of_its_node():
    with Cluster(DHT, *OPTIONS) as cluster:
        old = cluster.form()
        until(lambda: all(map(sees_all_voters, map(cluster.status, FIRST_THREE))), "all nodes to see each other")
        for node in FIRST_THREE:
            check_commands(cluster, node, old)

        # A subscriber gets no messages of applications, and stays connected when its node ceases to be the leader.
        with Wire(sentinel(cluster, old)) as events, Wire(sentinel(cluster, old % 3 + 1)) as operator:
            events.ask("PSUBSCRIBE", "*")
            events.ask("SUBSCRIBE", "news")
            ask(cluster.addresses[old], "PUBLISH", "news", "secret")
            assert operator.ask("SENTINEL", "FAILOVER", "mymaster") == b"+OK\r\n"
            assert decoded(operator.ask("ROLE")) == ROLE
            assert decoded(events.reply())[2] == b"+switch-master"
        leader = cluster.settle()

        for batch in range(30):
            pairs = [f"{batch}:{number}" for number in range(2000)]
            until(lambda pairs=pairs: ask(cluster.addresses[leader], "MSET", *pairs) == b"OK", "a write")
        for node in set(FIRST_THREE) - {leader}:
            cluster.kill(node)
        at = sentinel(cluster, leader)
        until(lambda: ask(at, *FIND_MASTER) is None, "the loss of the majority")
        assert b"sentinel_masters:0" in ask(at, "INFO", "sentinel")

        # A recovery restarts the node in place. The node then needs some time to load the keys above.
        starts = cluster.log(leader).read_text().count("READY")
        # The node may restart before it has replied.
        until(
            lambda: (
                "requested a recovery" in cluster.log(leader).read_text()
                or ask(cluster.addresses[leader], "REPLICATION", "RECOVER") == b"OK"
            ),
            "the recovery",
        )
        until(lambda: is_sentinel(at) and cluster.log(leader).read_text().count("READY") > starts, "the restart")
        assert until(lambda: ask(at, *FIND_MASTER), "a leader") == [at[0].encode(), b"%d" % PORT]


def test_discovery_needs_no_password_and_works_with_tls():
    authority = Authority()
    with Cluster(DHT, *OPTIONS) as cluster:
        users = cluster.secret("users", PASSWORD)
        tls = [*authority.issue("node").server_options(), "--tls-port", TLS_PORT]
        cluster.add(1, None, "--auth-file", users, *tls, "--cluster-announce-hostname", "localhost")
        at = sentinel(cluster, 1)
        assert until(lambda: ask(at, *FIND_MASTER), "a leader") == [at[0].encode(), b"%d" % PORT]
        with redis.Redis(*at, ssl=True, ssl_ca_certs=authority.cert, ssl_check_hostname=False, protocol=2) as secure:
            assert secure.execute_command("ROLE") == ROLE
            assert secure.execute_command(*FIND_MASTER) == [b"localhost", b"%d" % TLS_PORT]
        with Wire(at) as wire:
            assert wire.ask("PING") == b"+PONG\r\n"
            assert b"redis_mode:sentinel" in wire.ask("INFO")
            for request in ["SENTINEL FAILOVER mymaster", "SUBSCRIBE news"]:
                assert wire.ask(*request.split()).startswith(b"-NOAUTH"), request
            assert wire.ask("AUTH", "wrong").startswith(b"-WRONGPASS")
            assert wire.ask("AUTH", PASSWORD) == b"+OK\r\n"
            assert wire.ask("GET", "a").startswith(b"-ERR unknown command")
        with Wire(cluster.addresses[1]) as wire:
            wire.ask("AUTH", PASSWORD)
            assert wire.ask("CLIENT", "PAUSE", 1000 * WAIT_SECONDS_MAX, "ALL") == b"+OK\r\n"
        assert ask(at, "ROLE") == ROLE


def test_the_port_needs_replication_and_a_number_of_its_own():
    with Cluster(DHT) as cluster:
        replicated = ["--data", cluster.data(1), "--key-file", cluster.key, "--listen", own_host(), "--port", PORT]
        for options, reason in [(["--port", 0], "needs --key-file"), (replicated, "has two uses")]:
            assert reason in cluster.run("serve", "--sentinel-port", PORT, *options, status=2).stderr.decode()
