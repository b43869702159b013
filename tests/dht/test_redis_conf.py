"""Tests redis.conf, the Unix socket, CONFIG and SAVE. Accepted settings must take effect and be reported correctly."""

import contextlib
import json
import pathlib
import re
import socket
import subprocess
import tempfile
import urllib.request

import pytest
import redis
from support.ports import free_ports
from support.processes import Process, stop
from support.programs import DHT
from support.redis_server import installed
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.server import AS_CLUSTER, Server

SOCKET_ONLY = "port 0\nunixsocket dht.sock\n"


@pytest.fixture
def home():
    """A directory whose path, unlike `tmp_path`, is short enough for a Unix socket."""
    with tempfile.TemporaryDirectory(prefix="redis-conf-") as path:
        yield pathlib.Path(path)


class Dht(Server):
    """`dht serve` with a redis.conf, in the working directory `home`."""

    def __init__(self, home, conf, *options):
        if conf is not None:
            (home / "redis.conf").write_text(conf)
            options = ("--config", "redis.conf", *options)
        super().__init__("--log-segment", "64kb", *options, port=None, cwd=home)

    def client(self, **options):
        if "unixsocket" in self.keys:
            options["unix_socket_path"] = str(self.cwd / self.keys["unixsocket"])
        else:
            options["host"], options["port"] = self.keys["resp"].split(":")
        return redis.Redis(socket_timeout=WAIT_SECONDS_MAX, decode_responses=True, retry=None, **options)

    def check_refusal(self, status, words):
        process = Process([*self.program, *self.options], cwd=self.cwd)
        assert process.wait(WAIT_SECONDS_MAX) == status and words in process.logged()
        assert "READY" not in process.logged()


def tcp_sockets(process):
    """Returns the lines of the kernel's TCP tables that belong to a process."""
    # Unlike `os.readlink`, `resolve` does not fail if the process has just closed a descriptor.
    links = {link.resolve().name for link in pathlib.Path(f"/proc/{process.pid}/fd").iterdir()}
    rows = [row for table in pathlib.Path("/proc/net").glob("tcp*") for row in table.read_text().splitlines()[1:]]
    return [row for row in rows if f"socket:[{row.split()[9]}]" in links]


def test_port_0_serves_only_the_socket_on_all_cores(home):
    with Dht(home, SOCKET_ONLY + "unixsocketperm 660\ncluster-enabled yes\n", "--spread", "always") as dht:
        assert tcp_sockets(dht.process) == []
        assert (home / "dht.sock").stat().st_mode & 0o777 == 0o660
        cores = dht.client().info("cpu")["cores"]
        clients = [dht.client() for _ in range(4 * cores)]
        assert [client.incr("count") for client in clients] == list(range(1, len(clients) + 1))
        assert len({line["core"] for line in clients[0].client_list()}) == cores
        assert clients[0].config_get("port", "unixsocket") == {"port": "0", "unixsocket": "dht.sock"}
    assert not (home / "dht.sock").exists()
    Dht(home, "port 0\n").check_refusal(2, "unixsocket")


def test_the_socket_and_the_port_serve_the_same_keys(home):
    with Dht(home, None, "--port", "0", "--unixsocket", "dht.sock") as dht:
        assert tcp_sockets(dht.process)
        dht.client().set("key", "value")
        assert redis.Redis(*dht.keys["resp"].split(":")).get("key") == b"value"


def test_only_a_stale_socket_file_is_replaced(home):
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(home / "dht.sock"))
    with Dht(home, SOCKET_ONLY) as dht:
        Dht(home, SOCKET_ONLY).check_refusal(4, "another program listens")
        assert dht.client().ping()
    (home / "dht.sock").write_text("notes")
    Dht(home, SOCKET_ONLY).check_refusal(4, "not a socket")
    assert (home / "dht.sock").read_text() == "notes"


@contextlib.contextmanager
def redis_in(home, **options):
    """Runs Redis with the redis.conf in `home` during the block, and yields a client."""
    server = Process([installed(), home / "redis.conf"], cwd=home)
    with redis.Redis(unix_socket_path=str(home / "dht.sock"), socket_timeout=WAIT_SECONDS_MAX, **options) as client:
        until(client.ping, "Redis to start", ignoring=(redis.ConnectionError,))
        yield client
    stop(server)


def test_users_and_dump_are_loaded_from_a_rewritten_redis_conf(home):
    conf = home / "redis.conf"
    conf.write_text(f'port 0\nunixsocket {home}/dht.sock\ndbfilename old.rdb\nrequirepass "first "\n')
    with redis_in(home, password="first ") as client:
        client.execute_command("ACL", "SETUSER", "ann", "on", ">second", "allkeys", "allcommands")
        client.config_set("slowlog-max-len", 7)
        client.config_rewrite()
        client.set("key", "value")
    with Dht(home, conf.read_text()) as dht:
        assert dht.client(password="first ").config_get("slowlog-max-len") == {"slowlog-max-len": "7"}
        assert dht.client(username="ann", password="second").acl_whoami() == "ann"
        hashed = re.search(r"user default .*#(\w+)", conf.read_text())[1]
        for wrong in (None, "first", "second", hashed):
            with pytest.raises(redis.AuthenticationError):
                dht.client(password=wrong).get("key")
        assert dht.client(password="first ").get("key") == "value"


def redis_files(home):
    return {path: path.read_bytes() for path in home.rglob("*") if path.suffix in (".rdb", ".aof", ".manifest")}


def run_redis(home, conf, *commands):
    """Starts Redis in `home` with the configuration `conf`, sends it the commands, and stops it."""
    (home / "redis.conf").write_text(conf)
    with redis_in(home) as client:
        for command in commands:
            client.execute_command(*command)


@pytest.mark.parametrize(
    "appendonly, members, options", [("yes", {"saved", "logged"}, []), ("no", {"saved"}, ["--cores", "1"])]
)
def test_only_the_first_start_loads_the_file_that_redis_would_load(appendonly, members, options, home):
    names = "dir .\nappenddirname logs\nappendfilename log.aof\ndbfilename old.rdb\n"
    conf = SOCKET_ONLY + names + 'appendonly yes\nsave ""\n'
    run_redis(home, conf, ["SADD", "set", "saved"], ["SAVE"], ["SADD", "set", "logged"])
    files = redis_files(home)
    conf = SOCKET_ONLY + names + f"appendonly {appendonly}\n"
    for expected in (members, members):
        with Dht(home, conf, *options) as dht:
            assert dht.client().smembers("set") == expected
    with Dht(home, conf) as dht:
        assert dht.client().flushall()
    with Dht(home, conf) as dht:
        assert dht.client().dbsize() == 0
    kept = redis_files(home)
    for path, content in files.items():
        assert kept.get(home / "set-aside-1" / path.relative_to(home), kept.get(path)) == content


def test_a_redis_conf_enables_the_value_size_limit_of_redis(home):
    conf = SOCKET_ONLY + "dir .\n"
    run_redis(home, conf, ["SETBIT", "bitmap", 200_000_000, 1], ["SAVE"])
    with Dht(home, conf) as dht:
        assert dht.client().setbit("bitmap", 200_000_000, 0) == 1


@pytest.mark.parametrize("leftover", ("core-0.snapshot.new", "core-0.snapshot"))
def test_redis_files_are_loaded_again_after_an_interrupted_first_startup(leftover, home):
    conf = SOCKET_ONLY + "dir .\n"
    run_redis(home, conf, ["SET", "key", "value"])
    (home / "era-0000-of-1").mkdir()
    (home / "era-0000-of-1" / leftover).write_text("the server never ran with this file")
    with Dht(home, conf) as dht:
        assert dht.client().get("key") == "value"


def test_a_server_that_stores_nothing_loads_the_snapshot_at_every_start(home):
    conf = SOCKET_ONLY + 'save ""\n'
    run_redis(home, conf, ["SET", "key", 1], ["SAVE"])
    for _ in range(2):
        with Dht(home, conf) as dht:
            assert dht.client().incr("key") == 2
    assert not list(home.glob("era-*"))


def test_startup_fails_if_the_data_cannot_be_loaded(home):
    conf = SOCKET_ONLY + "dir .\nappendonly yes\nsave 1000 1\n"
    run_redis(home, conf, ["SELECT", 5], ["SET", "key", "whole"], ["SET", "key", "torn"])
    Dht(home, conf + "databases 4\n").check_refusal(5, "1 keys of database 5")
    for path in [home / "dump.rdb", *home.glob("appendonlydir/*.incr.aof")]:
        path.write_bytes(path.read_bytes()[:-3])
    Dht(home, conf + "appendonly no\n").check_refusal(5, "dump.rdb is truncated")
    Dht(home, conf + "aof-load-truncated no\n").check_refusal(5, "`aof-load-truncated yes` loads")
    with Dht(home, conf) as dht:
        assert dht.client(db=5).get("key") == "whole"


def test_user_lines_do_not_turn_off_a_password_of_the_command_line(home):
    conf = SOCKET_ONLY + "user app on >apples ~* +@all\n"
    with Dht(home, conf, "--requirepass", "secret") as dht, pytest.raises(redis.AuthenticationError):
        dht.client().get("key")
    conf += "user default on nopass ~* +@all\n"
    Dht(home, conf, "--requirepass", "secret").check_refusal(2, "would turn off requirepass")


def test_invalid_users_are_refused(home):
    for lines, message in [
        ("user default off", "no client could authenticate"),
        ("user default on ~* +@all", "no client could authenticate"),
        ("requirepass a\nuser default on nopass ~* +@all", "turn off requirepass"),
        ("user ann on #12 ~* +@all", "exactly 64 characters"),
        ("user ann on >a ~* +@all -flushal", "'-flushal'"),
        ("user ann on >a ~* +@all db=1", "some databases"),
        ("user ann\naclfile users.acl", "cannot be combined"),
        ("aclfile missing.acl", "missing.acl"),
    ]:
        Dht(home, f"{SOCKET_ONLY}{lines}\n").check_refusal(2, message)


def test_an_export_from_the_port_of_one_core_warns_that_it_is_partial(home):
    with Dht(home, None, *AS_CLUSTER, "--port", "0") as dht:
        for address, warns in [(dht.keys["resp"], False), (re.split("[,-]", dht.keys["cores"])[0], True)]:
            done = subprocess.run(
                [DHT, "export", address], check=True, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX
            )
            assert ("only its share" in done.stderr) == warns, done.stderr


@pytest.mark.parametrize("setting", ("", "save 900 1", "appendonly yes"))
def test_persistence_without_dir_uses_the_working_directory(setting, home):
    for count in (1, 2):
        with Dht(home, SOCKET_ONLY + setting) as dht:
            assert dht.client().incr("starts") == count
    assert list(home.glob("era-*"))


def test_ignored_settings_are_logged(home):
    with Dht(home, SOCKET_ONLY + "from-the-future 1\n") as dht:
        assert "from-the-future" in dht.log()


@pytest.mark.parametrize(
    "conf, appendonly", [('save ""', "no"), ("appendonly yes\nappendfsync always", "yes")], ids=["memory", "disk"]
)
def test_config_set_takes_effect_or_fails(conf, appendonly, home):
    values = ["", "yes", "no", "0", "5", "always", "everysec", "60 1", "AKE", "allkeys-lru"]
    with Dht(home, SOCKET_ONLY + conf) as dht:
        client = dht.client()
        assert client.config_get("appendonly") == {"appendonly": appendonly}
        assert client.config_set("appendonly", appendonly, "save", "", "stop-writes-on-bgsave-error", "no")
        for name in client.config_get().keys() - {"client-output-buffer-limit"}:
            for value in values:
                expected = client.config_get(name)
                with contextlib.suppress(redis.ResponseError):
                    client.config_set(name, value)
                    expected = {name: value}
                assert client.config_get(name) == expected


@pytest.mark.parametrize("durability", ("memory", "batch"))
def test_a_snapshot_that_cannot_be_written_is_an_error(durability, home):
    with Dht(home, SOCKET_ONLY, "--data", "data", "--durability", durability) as dht:
        client = dht.client()
        client.set("key", "value")
        (home / "data").rename(home / "moved")
        for _ in range(2):
            with pytest.raises(redis.ResponseError, match="the dump failed"):
                client.save()
        info = client.info("persistence")
        assert (info["rdb_last_bgsave_status"], info["rdb_saves"]) == ("err", 0)
        assert "No such file or directory" in dht.log()
        (home / "moved").rename(home / "data")
        assert client.save() and client.info("persistence")["rdb_last_bgsave_status"] == "ok"


def test_without_a_directory_no_snapshot_starts():
    with Server() as dht, redis.Redis(*dht.resp) as client:
        for command in (client.save, client.bgsave, client.bgrewriteaof):
            with pytest.raises(redis.ResponseError, match="--data"):
                command()
        assert client.info("persistence")["rdb_last_bgsave_status"] == "err"


def test_resetstat_decreases_no_counter(home):
    def counters():
        with urllib.request.urlopen(f"http://{dht.keys['metrics']}/metrics", timeout=WAIT_SECONDS_MAX) as response:
            lines = re.findall(r"^(ringwise_dht_\w+_total\S*) (\d+)$", response.read().decode(), re.MULTILINE)
        return {name: int(value) for name, value in lines}

    with Dht(home, None, "--port", "0") as dht:
        client = dht.client()
        for _ in range(2):
            for key in range(20):
                client.set(key, "text", px=1)
                until(lambda key=key: client.get(key) is None, "the expiry")
            for command in ("NOSUCH", "GET"):
                with pytest.raises(redis.ResponseError):
                    client.execute_command(command)
            before = counters()
            assert client.config_resetstat() and client.flushall() and client.info("stats")["keyspace_misses"] == 0
            after = counters()
            assert any(before.values()) and all(after[name] >= value for name, value in before.items()), after


def check_cluster(address, keys):
    command = ["redis-cli", "--cluster", "check", address]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 0 and f"] {keys} keys in" in done.stdout, done.stdout[-500:]
    assert "WARNING" not in done.stdout, done.stdout[:500]


def test_cluster_tools_count_each_key_once(home):
    with Dht(home, None, *AS_CLUSTER, "--port", "0") as dht:
        dht.client().mset(dict.fromkeys(range(100), "value"))
        check_cluster(dht.keys["resp"], 100)
        cluster = redis.RedisCluster(*dht.keys["resp"].split(":"))
        cores = [node.redis_connection for node in cluster.get_primaries()]
        assert sum(core.info("keyspace")["db0"]["keys"] for core in cores) == 100


def test_cluster_tools_accept_several_nodes(home):
    ports = free_ports(4)
    nodes = {node: {"ip": "127.0.0.1", "port": ports[node], "resp": ports[2 + node]} for node in range(2)}
    options = ["--nodes", "nodes.json", "--placement", "ring", "--core-port", "0", "--metrics-port", "0", "--id"]
    (home / "nodes.json").write_text(json.dumps(nodes))
    with Dht(home, None, *options, "0") as first, Dht(home, None, *options, "1"):
        cluster = redis.RedisCluster("127.0.0.1", ports[2])
        for key in range(100):
            cluster.set(key, "value")
        check_cluster(first.keys["resp"], 100)


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lrfu"])
def test_recovered_keys_count_as_just_used(tmp_path, policy):
    options = ("--data", tmp_path, "--max-memory-policy", policy)
    with Server(*options) as server, redis.Redis(*server.resp) as client:
        client.set("string", 1)
        client.rpush("list", 1)
    with Server(*options) as server, redis.Redis(*server.resp) as client:
        assert client.info("memory")["maxmemory_policy"] == policy
        assert all(client.object("idletime", key) < 3600 for key in ("string", "list"))
