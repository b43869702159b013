"""Tests ordinary clients that connect to a follower in a cluster of three nodes.

It covers every kind of request, READONLY, and changes of the leader.

The tests share one cluster. They must run in order, because the last tests stop nodes.
"""

import contextlib
import json
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

from support.processes import stop
from support.resp import Closed, Error, Wire, decoded, encoded

from dht.framed import Client as FramedClient
from dht.server import Server

PASSWORD = "correct-horse"
WAIT_SECONDS_MAX = 30
nodes: list[Server] = []


class Client(Wire):
    """An authenticated connection. A request is a string of words, and its reply is decoded."""

    def __init__(self, node: Server):
        super().__init__(node.resp)
        assert self("AUTH " + PASSWORD) == b"OK"

    def write(self, *requests: str) -> None:
        self.send(b"".join(encoded(request.encode().split()) for request in requests))

    def read(self):
        return decoded(self.reply())

    def pipeline(self, *requests: str) -> list:
        self.write(*requests)
        return [self.read() for _ in requests]

    def __call__(self, request: str):
        return self.pipeline(request)[0]


def ask(node: Server, request: str):
    with Client(node) as client:
        return client(request)


def until(condition: Callable):
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.01)
    return value


def status(node: Server) -> dict:
    return json.loads(ask(node, "REPLICATION STATUS"))


def is_leader(node: Server) -> bool:
    view = status(node)
    return view["leader"] == view["node"]


def leader() -> Server:
    return until(lambda: next(filter(is_leader, nodes), None))


def follower() -> Server:
    leading = leader()
    return next(node for node in nodes if node is not leading)


def wait_for_blocked_clients(count: int) -> None:
    until(lambda: b"blocked_clients:%d\r" % count in ask(leader(), "INFO clients"))


def transfer(to: Server) -> None:
    assert not isinstance(ask(to, f"REPLICATION TRANSFER {status(to)['node']}"), Error)
    until(lambda: is_leader(to))


def test_local_and_forwarded_requests_keep_their_order():
    node = follower()
    port = [b"port", str(node.resp[1]).encode()]
    with Client(node) as client:
        replies = client.pipeline(*["INCR n", "ECHO x", "CONFIG GET port", "SELECT 1", "GET n", "SELECT 0"] * 20)
        assert replies == [reply for n in range(1, 21) for reply in (n, b"x", port, b"OK", None, b"OK")]
        client.send(b"GET n\r\n\r\n*1\r\n$x\r\n")
        assert client.until_closed() == b"$2\r\n20\r\n-ERR Protocol error: invalid bulk length\r\n"


def test_the_leader_knows_the_client_and_can_close_it():
    with Client(follower()) as client:
        address = "{}:{}".format(*client.socket.getsockname())
        client.pipeline("CLIENT SETNAME first", "GET k", "HELLO 3 SETNAME second", "SELECT 2")
        assert {f"addr={address}", "name=second", "db=2", "resp=3"} <= set(client("CLIENT INFO").decode().split())
        assert ask(leader(), f"CLIENT KILL ADDR {address}") == 1
        assert client.until_closed() == b""


def test_only_authenticated_clients_reach_the_leader():
    with Wire(follower().resp) as stranger:
        assert stranger.ask("GET", "k").startswith(b"-NOAUTH")
    with Wire(leader().resp) as stranger:
        settings = (b"\2\0", "127.0.0.1:1", "default", b"\0", 2, "", "", "")
        assert stranger.ask("DHT.PIPE", "x" * 32, *settings).startswith(b"-ERR this node is not the leader")
        assert stranger.ask("GET", "k").startswith(b"-NOAUTH")
    with Client(follower()) as client:
        replies = client.pipeline("SUBSCRIBE news", "RESET", "GET k")
        assert replies[:2] == [[b"subscribe", b"news", 1], b"RESET"] and replies[2].startswith(b"NOAUTH")


def test_transactions_and_scripts():
    with Client(follower()) as client:
        assert client.pipeline("MULTI", "SET t 1", "PING", "INCR t", "EXEC")[-1] == [b"OK", b"PONG", 2]
        assert client("WATCH t") == ask(leader(), "SET t 5") == b"OK"
        assert client.pipeline("MULTI", "INCR t", "EXEC")[-1] is None
        assert client.ask("EVAL", "return redis.call('incr', KEYS[1])", 1, "t") == b":6\r\n"
        assert client.pipeline("MULTI", "SELECT 3", "EXEC", "GET t")[-1] is None
        assert client("SHUTDOWN").startswith(b"ERR this command concerns one node")


def test_a_blocked_command_is_served_or_ends_with_its_client():
    with Client(follower()) as client:
        client.write("BRPOP jobs 0")
        wait_for_blocked_clients(1)
        ask(leader(), "LPUSH jobs one")
        assert client.read() == [b"jobs", b"one"]
        client.write("BRPOP jobs 0", "INFO")
        wait_for_blocked_clients(1)
    wait_for_blocked_clients(0)


def test_messages_and_invalidations_arrive():
    with Client(follower()) as subscriber, Client(follower()) as cache:
        assert subscriber("SUBSCRIBE +4930123") == [b"subscribe", b"+4930123", 1]
        until(lambda: ask(leader(), "PUBLISH +4930123 hello") == 1)
        assert subscriber.read() == [b"message", b"+4930123", b"hello"]
        cache.pipeline("HELLO 3", "CLIENT TRACKING on", "READONLY", "GET cached")
        ask(leader(), "SET cached 1")
        assert cache.read() == [b"invalidate", [b"cached"]]
        assert cache.pipeline("CLIENT GETNAME", "GET cached") == [None, b"1"]


def test_large_values_reach_a_client_that_reads_late_and_has_closed_its_side():
    value = bytes(range(256)) * 16_384
    with Client(follower()) as client:
        client.send(encoded([b"SET", b"large", value]))
        client.write(*["GET large", "CLIENT GETNAME"] * 4, "DEL large")
        client.socket.shutdown(socket.SHUT_WR)
        assert client.until_closed() == b"+OK\r\n" + b"$%d\r\n%b\r\n$-1\r\n" % (len(value), value) * 4 + b":1\r\n"


def test_framed_text():
    client = FramedClient(follower().frame)
    client.send(b"auth " + PASSWORD.encode(), b"put f text", b"jump", b"get f", b"rem f")
    assert [client.reply() for _ in range(5)] == [b"SUCCESS", b"SUCCESS", b"NONE", b"text", b"SUCCESS"]


def test_readonly_reads_do_not_involve_the_leader():
    with Client(follower()) as client:
        assert client.pipeline("SELECT 4", "READONLY", "MSET a 1 b 2") == [b"OK"] * 3
        until(lambda: client.pipeline("MGET a b", "DBSIZE") == [[b"1", b"2"], 2])
        ask(leader(), "CONFIG RESETSTAT")
        assert client("GET a") == b"1" and b"cmdstat_get:" not in ask(leader(), "INFO commandstats")
        assert client.pipeline("READWRITE", "GET a") == [b"OK", b"1"]
        assert b"cmdstat_get:calls=1," in ask(leader(), "INFO commandstats")


def test_a_follower_sends_a_backup():
    with Client(follower()) as client:
        assert client.pipeline("SET in-backup 1", "READONLY", "REPLCONF capa eof rdb-only 1") == [b"OK"] * 3
        until(lambda: client("GET in-backup"))
        client.write("SYNC", "QUIT")
        assert b"in-backup" in client.until_closed()


def test_the_leader_cancels_the_blocked_commands_of_a_silent_follower():
    node = follower()
    with Client(node) as client:
        client.write("BRPOP jobs 0")
        wait_for_blocked_clients(1)
        leading = leader()
        node.process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: b"blocked_clients:0\r" in ask(leading, "INFO clients"))
        finally:
            node.process.send_signal(signal.SIGCONT)
    until(lambda: all(member["reachable"] for each in nodes for member in status(each)["members"]))
    wait_for_blocked_clients(0)


@contextlib.contextmanager
def counting(node: Server, key: str):
    """Keeps incrementing a key through `node` while the `with` block runs.

    Checks that every request is executed exactly once, and that the connection stays open.
    """
    replies, is_done = [], threading.Event()

    def count() -> None:
        with Client(node) as client:
            while not is_done.is_set():
                replies.extend(client.pipeline(*[f"INCR {key}"] * 3))

    thread = threading.Thread(target=count)
    thread.start()
    try:
        until(lambda: replies)
        yield
        so_far = len(replies)
        until(lambda: len(replies) > so_far + 3 or not thread.is_alive())
        assert thread.is_alive(), "the connection was closed"
    finally:
        is_done.set()
        thread.join()
    assert replies == list(range(1, len(replies) + 1)) and int(ask(node, f"GET {key}")) == len(replies)


def test_a_handover_closes_only_clients_with_state_on_the_leader():
    old, new = leader(), follower()
    with Client(new) as blocked, Client(new) as watching, Client(old) as events:
        assert events("SUBSCRIBE +reboot") == [b"subscribe", b"+reboot", 1]
        assert watching("WATCH k") == b"OK"
        blocked.write("BRPOP jobs 0")
        wait_for_blocked_clients(1)
        with counting(new, "through-new"), counting(old, "through-old"):
            transfer(new)
        assert watching.until_closed() == b""
        assert events("PING") == [b"pong", b""]
        ask(old, "LPUSH jobs two")
        assert blocked.read() == [b"jobs", b"two"]


def test_sigterm_on_the_leader_is_invisible_to_clients_of_followers():
    old = leader()
    nodes.remove(old)
    with counting(nodes[0], "first"), counting(nodes[1], "second"):
        stop(old.process)


def test_a_minority_refuses_with_a_reason():
    survivor, last_leader = follower(), leader()
    with Client(survivor) as idle, Client(survivor) as blocked:
        assert idle("SET k 1") == b"OK"
        blocked.write("BRPOP jobs 0")
        wait_for_blocked_clients(1)
        last_leader.process.kill()
        assert blocked.until_closed() == b""
        assert idle("GET k").startswith(b"CLUSTERDOWN this node cannot")
        until(lambda: b"majority" in idle("GET k"))
        begun, queued, result = idle.pipeline("MULTI", "SET k 2", "EXEC")
        assert begun == b"OK" and queued.startswith(b"CLUSTERDOWN") and result.startswith(b"EXECABORT")
        assert b"stale" in idle.pipeline("READONLY", "GET k")[1]


def has_three_voters() -> bool:
    with contextlib.suppress(Closed):
        return sum(member["role"] in ("leader", "follower") for member in status(nodes[0])["members"]) == 3
    return False


def main() -> None:
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        (folder / "users").touch(0o600)
        (folder / "users").write_text(PASSWORD)
        options = ["--key-file", folder / "key", "--auth-file", folder / "users", "--election-timeout", "500ms"]
        for number in range(3):
            node = Server("--data", folder / str(number), *options).__enter__()
            stack.callback(node.process.wait)
            stack.callback(node.process.kill)
            if not nodes:
                options += ["--join", node.keys["resp"] + "@" + node.keys["links"].rsplit(":", 1)[1]]
            nodes.append(node)
        until(has_three_voters)
        run(sys.modules[__name__])


if __name__ == "__main__":
    main()
