"""Tests what three replicated nodes report about their roles, and that Sentinel clients follow a failover.

The nodes require a password for access to the data. The clients send no password on their Sentinel connections, which
is the default in their libraries.
"""

import contextlib
import json
import os
import pathlib
import subprocess
import tempfile
import urllib.error
import urllib.request

import redis
from support.ports import address
from support.processes import ready
from support.programs import DHT
from support.resp import Wire, decoded
from support.waiting import until

PASSWORD = "correct-horse"
HERE = pathlib.Path(__file__).resolve().parent
NODE_MODULES = pathlib.Path(os.environ.get("NODE_PATH", HERE.parents[1] / "target/node/node_modules"))


class Node:
    def __init__(self, directory, name, *options):
        files = ["--data", directory / name, "--key-file", directory / "key", "--auth-file", directory / "users"]
        command = [DHT, "serve", "--port", "0", "--log-level", "error", *files, *options]
        # The checks assume that the leader changes only when the test causes a change. The long election timeout
        # prevents other elections on an overloaded machine.
        command += ["--election-timeout", "1s"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.keys = ready(self.process, "dht")
        self.address = address(self.keys["resp"])
        self.client = redis.Redis(
            *self.address, password=PASSWORD, decode_responses=True, protocol=2, socket_timeout=30
        )

    def get(self, path):
        try:
            with urllib.request.urlopen(f"http://{self.keys['metrics']}{path}", timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def kill(self):
        self.process.kill()
        self.process.wait()


def are_settled(nodes):
    """Returns whether all nodes see three voters and agree on a leader that accepts requests."""
    views = [json.loads(node.get("/replication")[1]) for node in nodes]
    roles = [sorted(member["role"] for member in view["members"] if member["reachable"]) for view in views]
    return (
        roles == [["follower", "follower", "leader"]] * len(nodes)
        and len({view["leader"] for view in views}) == 1
        and sorted(node.get("/healthz/leader")[0] for node in nodes) == [200, 503, 503]
    )


@contextlib.contextmanager
def cluster():
    """Starts three voters, and yields them with the leader first."""
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        directory = pathlib.Path(name)
        for file, text in [("key", os.urandom(32).hex()), ("users", f"default:{PASSWORD}\n")]:
            (directory / file).touch(0o600)
            (directory / file).write_text(text)
        nodes = []
        for number in range(3):
            nodes.append(Node(directory, f"d{number}", *(["--join", nodes[0].keys["resp"]] if nodes else [])))
            stack.callback(nodes[-1].kill)
        until(lambda: are_settled(nodes), "all nodes are voters")
        yield sorted(nodes, key=lambda node: node.get("/healthz/leader")[0])


def check_roles(leader, followers):
    assert leader.client.set("key", "value") and leader.client.wait(2, 0) == 2
    assert leader.client.execute_command("WAITAOF", 1, 2, 0) == [1, 2]
    role, offset, replicas = leader.client.role()
    assert role == "master" and offset > 0
    assert sorted(replicas) == sorted([node.address[0], str(node.address[1]), str(offset)] for node in followers)
    assert leader.client.info("replication")["connected_slaves"] == 2
    for node in followers:
        assert node.client.role()[:4] == ["slave", *leader.address, "connected"]
        info = node.client.info("replication")
        assert (info["master_port"], info["master_link_status"], info["slave_read_only"]) == (
            leader.address[1],
            "up",
            0,
        )
        assert node.client.config_get("replicaof") == {"replicaof": "{} {}".format(*leader.address)}
        assert [node.get(path)[0] for path in ["/healthz", "/healthz/leader"]] == [200, 503]


def check_access_without_password(node):
    with Wire(node.address) as wire, Wire(node.address) as user:
        assert dict(decoded(wire.ask("HELLO", 3)))[b"role"] == b"master"
        for request in ["PING", "GET key", "ROLE", "PSUBSCRIBE *", "SUBSCRIBE news", "SENTINEL FAILOVER mymaster"]:
            assert wire.ask(*request.split()).startswith(b"-NOAUTH"), request
        assert decoded(wire.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other")) is None
        assert b"subscribe" in wire.ask("PSUBSCRIBE", "+*")
        user.ask("AUTH", PASSWORD)
        user.ask("PUBLISH", "+15550100", "secret")
        assert wire.ask("PING") == b"+PONG\r\n"
        # StackExchange.Redis recognizes a Sentinel by sending SENTINEL MASTERS and then reading the mode from INFO.
        user.ask("SENTINEL", "MASTERS")
        assert b"redis_mode:sentinel" in user.ask("INFO", "server")


def test_sentinel_clients_follow_the_leader():
    with cluster() as nodes:
        leader, *followers = nodes
        check_roles(leader, followers)
        check_access_without_password(leader)
        addresses = [node.address for node in nodes]
        sentinels = [
            redis.Sentinel(addresses, min_other_sentinels=2, sentinel_kwargs={"protocol": protocol}, password=PASSWORD)
            for protocol in [2, 3]
        ]
        for sentinel in sentinels:
            assert sentinel.discover_master("mymaster") == leader.address
            assert sorted(sentinel.discover_slaves("mymaster")) == sorted(node.address for node in followers)
            assert sentinel.slave_for("mymaster").get("key") == b"value"
        if (NODE_MODULES / "ioredis").exists():
            script = [HERE / "_sentinel_clients.js", PASSWORD, *(str(port) for _, port in addresses)]
            subprocess.run(["node", *script], env={**os.environ, "NODE_PATH": NODE_MODULES}, check=True, timeout=60)
            until(lambda: are_settled(nodes), "the transfer is complete")
            leader, *followers = sorted(nodes, key=lambda node: node.get("/healthz/leader")[0])

        master = sentinels[0].master_for("mymaster")
        assert master.incr("counter") == 1
        events = redis.Redis(*followers[0].address, decode_responses=True).pubsub()
        events.subscribe("+switch-master")
        assert events.get_message(timeout=30)["type"] == "subscribe"
        leader.kill()
        name, _, old_port, host, port = events.get_message(timeout=30)["data"].split()
        assert (name, int(old_port)) == ("mymaster", leader.address[1])
        successor, last = sorted(followers, key=lambda node: node.address != (host, int(port)))
        until(lambda: all(node.get("/healthz")[0] == 200 for node in followers), "both nodes know the leader")
        until(lambda: successor.get("/healthz/leader") == (200, "ok\n"), "the successor accepts requests")
        master.connection_pool.disconnect()
        assert master.incr("counter") == 2 and master.wait(1, 0) == 1 and master.wait(2, 100) < 2
        assert sentinels[1].discover_slaves("mymaster") == [last.address]

        successor.kill()
        until(lambda: "reaches 1 of 3 voters" in last.get("/healthz")[1], "the last node reports its minority")
        assert last.client.sentinel_masters() == {}
        assert last.client.role()[:4] == ["slave", "?", 0, "connect"]
