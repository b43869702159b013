"""Without options, dht is one standalone Redis that loses no acknowledged write, and it reports no more than it does."""

import json
import os
import subprocess

import pytest
from support import namespaces
from support.ports import claim
from support.processes import Process, stop
from support.programs import DHT
from support.redis_server import Redis, installed
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.server import Server

SERVE = [DHT, "serve", "--frame-port", 0, "--metrics-port", 0, "--core-port", 0]
REMEDIES = ["--data DIR", "--durability memory"]


@pytest.fixture(autouse=True)
def small_servers(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RINGWISE_LOG_SEGMENT", "64kb")


class Running:
    """Runs dht or Redis on a fixed port."""

    def __init__(self, *words, port=None, host="127.0.0.1"):
        self.port = port or claim()
        self.address = host, self.port
        self.command = [*words, "--port", self.port]
        self.start()

    def start(self):
        self.process = Process(self.command)
        until(lambda: self.process.poll() is not None or self.ask("PING") == b"PONG", "the start")
        assert self.process.poll() is None, self.process.logged()
        return self

    def restart(self):
        stop(self.process)
        return self.start()

    def crash(self):
        self.process.kill_tree()
        return self.start()

    def ask(self, *words):
        with Wire(self.address) as wire:
            return decoded(wire.ask(*words))

    def info(self, name):
        return dict(line.partition(":")[::2] for line in self.ask("INFO").decode().splitlines())[name]

    def setting(self, name):
        return self.ask("CONFIG", "GET", name)[1].decode()


def refusal(*words, **options):
    process = Process([*SERVE, *words], **options)
    return process.wait(WAIT_SECONDS_MAX), process.logged()


@pytest.mark.parametrize(
    "words",
    [SERVE, [*SERVE, "--data", "data"], [DHT], [installed(), "--bind", "127.0.0.1", "--appendonly", "yes"]],
    ids=["default", "data", "as-redis", "redis"],
)
def test_a_kill_loses_no_acknowledged_write(words):
    server = Running(*words)
    for count in range(100, 400, 100):
        with Wire(server.address) as wire:
            for _ in range(100):
                wire.ask("INCR", "invoice")
            server.process.kill()
        assert server.crash().ask("GET", "invoice") == b"%d" % count


@pytest.mark.parametrize("words", [SERVE, [installed(), "--bind", "127.0.0.1"]], ids=["dht", "redis"])
def test_a_restart_keeps_the_keys(words):
    server = Running(*words)
    server.ask("SET", "orders", "kept")
    assert server.restart().ask("GET", "orders") == b"kept"


def test_the_start_names_the_directory_that_check_and_export_read(state_home):
    server = Running(*SERVE)
    directory = state_home / f"port-{server.port}"
    server.ask("SET", "orders", "kept")
    assert f"the data directory is {directory}, and the durability is sync" in server.process.logged()
    assert server.setting("dir") == str(directory) and directory.stat().st_mode & 0o077 == 0
    stop(server.process)
    for command, expected in [("check", "1 keys"), ("export", "orders")]:
        assert expected in subprocess.check_output([DHT, command, directory], text=True, timeout=WAIT_SECONDS_MAX)


@pytest.mark.parametrize("options", [["--durability", "memory"], ["--save", ""]], ids=["memory", "save"])
def test_a_cache_needs_no_directory(options, state_home, tmp_path):
    server = Running(*SERVE, *options)
    assert server.ask("INCR", "starts") == server.restart().ask("INCR", "starts") == 1
    assert "there is no data directory, and the durability is memory" in server.process.logged()
    assert server.ask("CONFIG", "GET", "appendonly") == [b"appendonly", b"no"]
    assert not state_home.exists() and not list(tmp_path.iterdir())


def test_a_server_on_a_free_port_has_no_directory(server, state_home):
    assert "there is no data directory" in server.log() and not state_home.exists()


def test_each_port_and_loopback_address_has_its_own_keys():
    first = Running(*SERVE)
    servers = [first, Running(*SERVE), Running(*SERVE, "--listen", "127.0.0.2", port=first.port, host="127.0.0.2")]
    for number, server in enumerate(servers):
        assert server.ask("INCRBY", "number", number + 1) == number + 1
    assert [server.restart().ask("GET", "number") for server in servers] == [b"1", b"2", b"3"]


def test_each_socket_and_static_node_has_its_own_directory(tmp_path, state_home):
    (tmp_path / "other").mkdir()
    nodes = {node: {"ip": "127.0.0.1", "port": claim(), "resp": claim()} for node in range(2)}
    (tmp_path / "nodes.json").write_text(json.dumps(nodes))
    options = [["--port", "none", "--unixsocket", path] for path in ["dht.sock", "other/dht.sock"]]
    options += [["--nodes", "nodes.json", "--id", node, "--metrics-port", 0] for node in nodes]
    for words in options * 2:
        with Server(*words, port=None):
            pass
    assert len(list(state_home.iterdir())) == len(options)


@pytest.mark.root
def test_the_directory_follows_the_port_when_the_address_changes():
    with namespaces.unshared():
        namespaces.ip(f"addr add {namespaces.host(1)} dev lo")
        opened = ["--listen", namespaces.host(1), "--insecure-open"]
        server = Running(*SERVE)
        server.ask("SET", "orders", "kept")
        status, log = refusal(*opened, "--port", server.port)
        assert status == 5 and all(words in log for words in ["another process", *REMEDIES])
        stop(server.process)
        assert Running(*SERVE, *opened, port=server.port, host=namespaces.host(1)).ask("GET", "orders") == b"kept"


@pytest.mark.parametrize(
    ("variables", "expected"),
    [({}, 2), ({"HOME": "."}, 2), ({"XDG_STATE_HOME": ""}, 2), ({"HOME": os.devnull}, 5)],
    ids=["no-home", "relative", "empty", "not-writable"],
)
def test_an_unusable_default_directory_is_refused_with_both_remedies(variables, expected):
    status, log = refusal("--port", claim(), env=variables)
    assert status == expected and all(remedy in log for remedy in REMEDIES)


@pytest.mark.parametrize(
    ("settings", "durability", "after_config_set"),
    [
        ("", "sync", "sync"),
        ("dir .", "sync", "sync"),
        ("appendonly no", "batch", "write"),
        ("save 60 1", "batch", "write"),
        ("save 60 1\nappendonly no\nappendfsync always", "sync", "sync"),
        ("appendonly yes", "write", "write"),
        ('appendonly yes\nappendfsync no\nsave ""', "write", "write"),
        ("appendonly yes\nappendfsync always", "sync", "sync"),
    ],
)
@pytest.mark.parametrize("dht", [[DHT], [DHT, "serve"]], ids=["as-redis", "serve"])
def test_settings_give_at_least_what_they_give_in_redis(dht, settings, durability, after_config_set, tmp_path):
    def report(server):
        return server.setting("appendonly"), server.info("aof_enabled")

    (tmp_path / "redis").mkdir()
    (tmp_path / "redis.conf").write_text(f"bind 127.0.0.1\n{settings}\n")
    ours = Running(*dht, "redis.conf", "--frame-port", 0, "--metrics-port", 0)
    redis = Running(installed(), "redis.conf", "--dir", "redis")
    for expected in durability, after_config_set:
        assert ours.info("durability") == expected and report(ours) == report(redis)
        assert (ours.setting("appendfsync") == "always") == (expected == "sync")
        assert expected == "sync" or redis.setting("appendfsync") != "always"
        for server in ours, redis:
            assert server.ask("CONFIG", "SET", "appendonly", server.setting("appendonly")) == b"OK"
            assert server.ask("CONFIG", "SET", "appendonly", "yes") == b"OK"
    assert ours.setting("dir") == str(tmp_path)


@pytest.mark.parametrize(
    ("durability", "appendonly", "refused"),
    [
        ("memory", "no", ["appendonly yes", "appendfsync always"]),
        ("batch", "no", ["appendfsync always"]),
        ("write", "yes", ["appendonly no", "appendfsync always"]),
        ("sync", "yes", ["appendonly no"]),
    ],
)
def test_config_promises_no_more_than_the_durability(durability, appendonly, refused):
    server = Running(*SERVE, "--data", "data", "--durability", durability)
    for setting in refused:
        assert b"--durability" in server.ask("CONFIG", "SET", *setting.split()), setting
    assert server.ask("CONFIG", "SET", "save", 60).startswith(b"ERR")
    assert server.ask("CONFIG", "SET", "appendonly", appendonly) == b"OK"
    assert (server.setting("appendonly"), server.setting("save")) == (appendonly, "")
    assert (server.info("aof_enabled") == "1") == (appendonly == "yes") and server.info("durability") == durability


def test_a_weaker_appendfsync_is_accepted_without_lowering_the_durability():
    server = Running(*SERVE)
    for value in "everysec", "no", "always":
        assert server.ask("CONFIG", "SET", "appendfsync", value, "save", "") == b"OK"
        assert (server.setting("appendfsync"), server.info("durability")) == (value, "sync")
    assert b"must be one of" in server.ask("CONFIG", "SET", "appendfsync", "sometimes")


def appearance(address):
    """Returns the replies from which clients conclude whether a server is a cluster."""
    requests = ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "CLUSTER INFO", "CLUSTER KEYSLOT a", "READONLY"]
    requests += ["ASKING", "INFO cluster", "CONFIG GET cluster-enabled", "MSET a 1 b 2", "DEL a b", "SELECT 1"]
    with Wire(address) as wire:
        hello = decoded(wire.ask("HELLO"))
        mode = next(line for line in decoded(wire.ask("INFO")).splitlines() if line.startswith(b"redis_mode"))
        return [hello[hello.index(b"mode") + 1], mode, *(wire.ask(*request.split()) for request in requests)]


@pytest.mark.parametrize("options", [[], ["--core-port", 0, "--spread", "always"]], ids=["default", "spread"])
def test_a_server_with_many_cores_looks_like_a_standalone_redis(options, monkeypatch, redis_7_4):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "8")
    with Server(*options) as dht, Redis(redis_7_4) as redis:
        assert appearance(dht.resp) == appearance(redis.resp) and "cores" not in dht.keys


@pytest.mark.parametrize(
    "option",
    ["--cluster-enabled=yes", "--core-port={}", "--cluster-announce=core", "--cluster-announce-ip=127.0.0.1"],
)
def test_an_option_for_cluster_clients_turns_the_cluster_on(option, monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "1")
    with Server(option.format(claim())) as dht, Wire(dht.resp) as wire:
        [[first, last, owner]] = decoded(wire.ask("CLUSTER", "SLOTS"))
        assert (first, last, owner[1]) == (0, 16383, dht.cores[0][1])
