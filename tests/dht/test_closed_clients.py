"""Commands that have arrived whole are executed although their client has closed without reading, as in Redis."""

import contextlib
import socket
import struct

import pytest
from support.certificates import Authority
from support.programs import DHT
from support.redis_server import Redis
from support.resp import Wire
from support.timeouts import STABLE_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import ask
from dht.cluster.shards import ShardedCluster, pipeline, stream
from dht.contents import ask_each
from dht.server import Server
from dht.tls import PING, PONG, ManualClient, TlsServer

KEYS = "abcd"
# Each list makes dht stop reading for a different reason. It is repeated for every key, and increments that key once.
PIPELINES = {
    "publications": ["INCR @", "PUBLISH news @"],
    "several keys": ["DEL w x y z", "INCR @"],
    "transactions": ["WATCH {@}w", "MULTI", "INCR @", "EXEC"],
    "scripts": ["EVAL return(redis.call('incr',KEYS[1])) 1 @", "PING"],
    "pops that do not block": ["RPUSH {@}l 1 2", "BLPOP {@}l 0", "BLPOP {@}l 0", "PING", "INCR @"],
    "long replies": ["GET long", "GET long", "INCR @"],
    "no replies": ["CLIENT REPLY OFF", "DBSIZE", "INCR @"],
}


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


ENDINGS = [socket.socket.close, reset]


def requests(lines):
    return stream("PING", *(line.replace("@", key) for key in KEYS for line in lines))


def await_clients(observer, field, count):
    until(lambda: f"{field}:{count}\r".encode() in observer.ask("INFO", "clients"), f"{count} {field}")


def await_increments(observer, what):
    until(lambda: ask_each(observer, "GET", KEYS) == [b"1"] * len(KEYS), f"the writes of {what}")
    ask_each(observer, "DEL", KEYS)


def check_pipelines(at):
    with Wire(at) as observer:
        observer.ask("SET", "long", "x" * 300_000)
        for name, lines in PIPELINES.items():
            for end in ENDINGS:
                for last in [stream("QUIT"), stream("SET incomplete 1")[:-3]]:
                    with Wire(at) as client:
                        client.ask("PING")
                        client.send(requests(lines) + last)
                        end(client.socket)
                    await_increments(observer, (name, end.__name__, last, at))
        for end in ENDINGS:
            with Wire(at) as client:
                client.ask("PING")
                client.send(requests(PIPELINES["publications"]) + stream("BLPOP empty 0", "SET cancelled 1"))
                end(client.socket)
            await_increments(observer, "a client that blocks")
        await_clients(observer, "connected_clients", 1)
        assert pipeline(observer, "RPUSH empty 1", "LPOP empty", "DEL incomplete", "DEL cancelled") == [1, b"1", 0, 0]


def test_redis_executes_the_commands_of_closed_clients(redis_7_4):
    with Redis(redis_7_4, appendonly="yes", appendfsync="always") as redis:
        check_pipelines(redis.resp)


@pytest.mark.parametrize("spread", ["auto", "always"])
@pytest.mark.parametrize("is_durable", [False, True])
def test_one_node_executes_the_commands_of_closed_clients(tmp_path, spread, is_durable):
    storage = ["--data", tmp_path, "--durability", "sync", "--log-segment", "2mb"] if is_durable else []
    with Server("--spread", spread, *storage) as server:
        check_pipelines(server.resp)


def test_leaders_followers_and_shards_execute_the_commands_of_closed_clients():
    with ShardedCluster(DHT, *STABLE_ELECTIONS, "--log-segment", "2mb") as cluster:
        cluster.launch(1, "a")
        cluster.launch(2, "a")
        for node in (1, 2):
            check_pipelines(cluster.addresses[node])
        cluster.launch(3, "b")
        cluster.move(1, "REBALANCE")
        for node in (2, 3):
            check_pipelines(cluster.addresses[node])


def test_commands_before_an_incomplete_tls_record_are_executed(tmp_path):
    authority = Authority()
    options = [*authority.issue("server").server_options(), "--data", tmp_path, "--durability", "sync"]
    with TlsServer(*options, "--log-segment", "2mb") as server, Wire(server.resp) as observer:
        observer.ask("SET", "long", "x" * 300_000)
        for name, lines in PIPELINES.items():
            for end in ENDINGS:
                with ManualClient(server.tls, authority.context()) as client:
                    client.handshake()
                    client.socket.sendall(client.encrypt(PING))
                    assert client.read(len(PONG)) == PONG
                    client.socket.sendall(client.encrypt(requests(lines)) + client.encrypt(PING)[:-1])
                    end(client.socket)
                await_increments(observer, name)
        await_clients(observer, "connected_clients", 1)


def test_commands_that_are_still_in_the_socket_are_executed(tmp_path):
    """Unlike TCP, a Unix socket delivers everything that the client has written before it closed."""
    path = str(tmp_path / "socket")
    with Server("--unixsocket", path, "--spread", "always") as server:
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(path)
            client.sendall(stream("DEL w x y z", "SET filler " + "x" * 3000, "INCR count") * 500)
        until(lambda: ask(server.resp, "GET", "count") == b"500", "all writes")


def test_a_reset_cancels_a_blocked_client_that_is_no_longer_read(server):
    with Wire(server.resp) as observer, Wire(server.resp) as client:
        client.send(stream("BLPOP jobs 0"))
        await_clients(observer, "blocked_clients", 1)
        client.socket.settimeout(0.3)
        with contextlib.suppress(TimeoutError):
            client.socket.sendall(stream("INCR count") * 1_000_000)
        reset(client.socket)
        await_clients(observer, "connected_clients", 1)
        assert pipeline(observer, "RPUSH jobs 1", "LLEN jobs", "GET count") == [1, 1, None]
