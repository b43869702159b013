"""Tests dht over TLS: clients, the settings of a redis.conf, announced addresses, and dht's own subcommands."""

import contextlib
import json
import os
import subprocess

import pytest
import redis
from support.certificates import Authority
from support.installs import TESTS, node_modules
from support.ports import address, addresses, free_ports
from support.processes import stop
from support.programs import DHT
from support.timeouts import STABLE_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import founders
from dht.server import AS_CLUSTER, Server

CA = Authority()
SERVER = CA.issue("server")
# This certificate lists no IP address. A client therefore rejects it if dht directs the client to an IP address instead
# of a host name.
NAMED = CA.issue("named", names="DNS:localhost")
CLIENT = CA.issue("client")
PLAIN = {"protocol": 2, "socket_timeout": WAIT_SECONDS_MAX, "decode_responses": True}
DIAL = [*CA.trust_options(), *CLIENT.client_options()]
KEYS = "abcdefghijkl"


def tls_settings():
    return {**PLAIN, "ssl": True, "ssl_ca_certs": CA.cert, "ssl_certfile": CLIENT.cert, "ssl_keyfile": CLIENT.key}


class Node(Server):
    """A server with a plain client and a TLS client."""

    def __init__(self, *options):
        super().__init__(*options, port=None)

    def start(self):
        super().start()
        self.port = address(self.keys["resp"])[1]
        self.tls_port = address(self.keys["tls"])[1] if "tls" in self.keys else 0
        self.url = f"rediss://localhost:{self.tls_port}"
        self.plain = redis.Redis("127.0.0.1", self.port, **PLAIN)
        self.tls = redis.Redis("localhost", self.tls_port, **tls_settings())
        return self


def execute(*command, stdin="", status=0):
    """Returns the standard output of a command, or its standard error if it is expected to fail."""
    words = list(map(str, command))
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)
    assert done.returncode == status, done
    return (done.stderr if status else done.stdout).strip()


def dht(*words, **expectations):
    return execute(DHT, *words, **expectations)


def cli(node, *words, client=CLIENT, **expectations):
    pair = ["--cert", client.cert, "--key", client.key] if client else []
    return execute("redis-cli", "--tls", "--cacert", CA.cert, *pair, "-p", node.tls_port, *words, **expectations)


def ioredis(mode, node):
    packages = node_modules(TESTS / "dht/node")
    execute("env", f"NODE_PATH={packages}", "node", TESTS / "dht/tls.js", mode, CA.cert, node.tls_port)


def slot_owners(client):
    return {tuple(owner[:2]) for _, _, owner in client.execute_command("CLUSTER", "SLOTS")}


def redis_conf(*lines):
    """Writes a redis.conf whose paths are relative to its `dir`, and returns the options that use it."""
    file = CA.folder / "redis.conf"
    common = [f"dir {CA.folder}", 'save ""', "tls-cert-file server.crt", "tls-key-file server.key"]
    file.write_text("\n".join([*common, *lines]))
    return ["--config", file, "--frame-port", 0, "--metrics-port", 0]


def test_clients_and_the_dashboard_use_tls():
    with Node(*AS_CLUSTER, "--port", 0, "--tls-cert-file", SERVER.cert, "--tls-key-file", SERVER.key) as node:
        assert cli(node, "set", "apples", 5, client=None) == "OK"
        assert "requires TLS" in execute("redis-cli", "-p", node.port, "ping")
        large = os.urandom(4 << 20).hex()
        assert node.tls.set("large", large)
        assert node.tls.mget("large", "apples") == [large, "5"]
        with redis.RedisCluster("127.0.0.1", node.tls_port, **tls_settings()) as cluster:
            assert [cluster.incr(key) for key in KEYS] == [1] * len(KEYS)
        cores = addresses(node.keys["cores"])
        assert slot_owners(redis.Redis("127.0.0.1", node.tls_port, **tls_settings())) == set(cores)
        assert slot_owners(node.tls) == {("localhost", port) for _, port in cores}
        ioredis("cluster", node)
        for path, text in [("", "<title>"), ("metrics", "tls_certificate_expiry_timestamp_seconds")]:
            url = f"https://{node.keys['metrics']}/{path}"
            assert text in execute("curl", "--fail", "--noproxy", "*", "--cacert", CA.cert, url)


def test_cluster_clients_get_the_address_for_their_connection():
    options = ["--port", 0, "--tls-port", 0, *SERVER.server_options(), "--cluster-announce", "node"]
    with Node(*options) as node:
        assert slot_owners(node.plain) == {("127.0.0.1", node.port)}
        assert slot_owners(node.tls) == {("localhost", node.tls_port)}
        assert f" 127.0.0.1:{node.tls_port}@" in cli(node, "cluster", "nodes")
        assert f"tls-port\n{node.tls_port}\n" in cli(node, "cluster", "shards")
        info = node.tls.info("server")
        assert (info["tcp_port"], info["tls_port"]) == (node.port, node.tls_port)
    with Node(*options, "--cluster-announce-hostname", "db.example", "--cluster-announce-tls-port", 443) as node:
        assert slot_owners(node.tls) == {("db.example", 443)}
        assert slot_owners(node.plain) == {("127.0.0.1", node.port)}


def test_tls_settings_in_redis_conf_mean_the_same_as_in_redis():
    (port,) = free_ports(1)
    only_tls = ["port 0", f"tls-port {port}"]
    with Node(*redis_conf(*only_tls, f"tls-ca-cert-file {CA.cert}", 'tls-protocols "TLSv1.3"')) as node:
        for refused in [None, CA.self_signed("stranger")]:
            cli(node, "ping", client=refused, status=1)
        assert cli(node, "ping") == "PONG"
        expected = {"port": "0", "tls-port": str(port), "tls-auth-clients": "yes", "tls-protocols": "TLSv1.3"}
        expected |= {"tls-cert-file": SERVER.cert, "tls-ca-cert-file": CA.cert, "tls-ca-cert-dir": ""}
        assert node.tls.config_get(*expected) == expected
        assert node.tls.config_set("tls-cert-file", SERVER.cert)
        assert "immutable" in cli(node, "config", "set", "tls-auth-clients", "no")
    authorities = CA.folder / "authorities"
    authorities.mkdir()
    (authorities / "ca.pem").symlink_to(CA.cert)
    with Node(*redis_conf(*only_tls, "tls-ca-cert-dir authorities", "tls-auth-clients optional")) as node:
        assert cli(node, "ping") == cli(node, "ping", client=None) == "PONG"
    with Node(*redis_conf(f"port {port}", "tls-port 0", "tls-auth-clients yes")) as node:
        assert node.plain.config_get("tls-port", "tls-cert-file") == {"tls-port": "0", "tls-cert-file": ""}
    assert "add tls-ca-cert-file" in dht("serve", *redis_conf(*only_tls), status=2)
    assert "openssl pkey" in dht("serve", *redis_conf(*only_tls, "tls-key-file-pass secret"), status=2)


def test_subcommands_and_the_prompt_use_tls(tmp_path):
    options = ["--port", 0, *NAMED.server_options(), "--tls-client-ca", CA.cert]
    with Node(*options) as node:
        client = ["client", "--port", address(node.keys["frame"])[1], *DIAL]
        assert dht(*client, "--host", "localhost", stdin="put apples 5\n") == "SUCCESS"
        assert "TLS failed" in dht(*client, stdin="get apples\n", status=1)
        large = os.urandom(1 << 20).hex()
        node.tls.set("large", large)
        backup = tmp_path / "backup"
        for form in [[], ["--rdb"]]:
            backup.write_bytes(
                subprocess.check_output([DHT, "export", node.url, *form, *DIAL], timeout=WAIT_SECONDS_MAX)
            )
            node.tls.flushall()
            dht("import", backup, "--to", f"localhost:{node.tls_port}", *DIAL)
            assert node.tls.mget("apples", "large") == ["5", large]
        assert "TLS failed" in dht("export", node.url, status=5)
        assert "secret" not in dht("export", node.url.replace("//", "//:secret@"), *DIAL, status=2)
    assert dht("serve", *options, "--prompt", stdin="put a 1\nget a\n").endswith("SUCCESS\n1")


@pytest.mark.parametrize("fields", [["port", "resp"], ["port", "resp", "tls"]], ids="-".join)
def test_static_nodes_redirect_and_forward_over_tls(fields, tmp_path):
    entries = [dict(zip(fields, free_ports(len(fields)), strict=True)) for _ in range(2)]
    file = tmp_path / "nodes.json"
    hosts = {"ip": "127.0.0.1", "hostname": "localhost"}
    file.write_text(json.dumps({number: entry | hosts for number, entry in enumerate(entries)}))
    ring = ["--nodes", file, "--placement", "ring"]
    common = [*ring, *NAMED.server_options(), "--tls-client-ca", CA.cert, "--metrics-port", 0]
    common += ["--cluster-announce", "node"]
    assert "TLS" in dht("serve", *common, "--id", 0, "--tls-port", 0, status=2)
    ports = [["--tls-port", entry["tls"]] if "tls" in entry else [] for entry in entries]
    gets = "".join(f"get {key}\n" for key in KEYS)
    with Node(*common, "--id", 0, *ports[0]) as first, Node(*common, "--id", 1, *ports[1]) as second:
        assert slot_owners(first.tls) == {("localhost", first.tls_port), ("localhost", second.tls_port)}
        assert f" localhost:{second.tls_port}" in cli(first, stdin=gets)
        if "tls" in fields:
            assert f" 127.0.0.1:{second.port}" in execute("redis-cli", "-p", first.port, stdin=gets)
        puts = "".join(f"put {key} {key}\n" for key in KEYS)
        dht("client", "--host", "localhost", "--port", entries[0]["port"], *DIAL, stdin=puts)
        assert second.tls.dbsize() > 0
        assert dht("client", *ring, *DIAL, stdin=gets).split() == list(KEYS)


def test_sentinel_clients_get_the_address_for_their_connection(tmp_path):
    options = ["--port", 0, "--tls-port", 0, *NAMED.server_options(), "--cluster-announce-hostname", "localhost"]
    options += ["--key-file", tmp_path / "key", *STABLE_ELECTIONS]
    with contextlib.ExitStack() as stack:
        leader, second, third = (
            stack.enter_context(Node(*options, *member, "--data", tmp_path / str(number)))
            for number, member in enumerate(founders(3))
        )
        dht("cluster", "status", "--wait", "60s", "--server", third.url, *DIAL)
        sentinel = redis.Sentinel([("localhost", third.tls_port)], sentinel_kwargs=tls_settings(), **tls_settings())
        assert sentinel.discover_master("mymaster") == ("localhost", leader.tls_port)
        assert sentinel.master_for("mymaster").incr("counter") == 1
        assert third.tls.incr("counter") == 2
        assert third.tls.role()[1:3] == ["localhost", leader.tls_port]
        assert third.plain.role()[1:3] == ["127.0.0.1", leader.port]
        assert third.tls.info("replication")["master_port"] == leader.tls_port
        ioredis("sentinel", third)

        subscribers = [third.plain.pubsub(), third.tls.pubsub()]
        for subscriber in subscribers:
            subscriber.subscribe("+switch-master")
            assert subscriber.get_message(timeout=WAIT_SECONDS_MAX)["type"] == "subscribe"
        dht("cluster", "transfer", f"localhost:{second.tls_port}", "--server", third.url, *DIAL)
        assert [subscriber.get_message(timeout=WAIT_SECONDS_MAX)["data"] for subscriber in subscribers] == [
            f"mymaster 127.0.0.1 {leader.port} 127.0.0.1 {second.port}",
            f"mymaster localhost {leader.tls_port} localhost {second.tls_port}",
        ]

        def unreachable():
            return [replica["port"] for replica in third.tls.sentinel_slaves("mymaster") if replica["is_sdown"]]

        stop(leader.process)
        until(lambda: unreachable() == [leader.tls_port], "the stopped node to be listed with its TLS port")
        assert stack.enter_context(Node(*leader.options)).tls_port == leader.tls_port
