"""Tests redis.conf, the Unix socket, CONFIG and SAVE. Accepted settings must take effect and be reported correctly."""

import contextlib
import json
import os
import pathlib
import re
import socket
import subprocess
import tempfile
import time
import unittest
import urllib.request

import redis
from support.ports import free_ports
from support.processes import first_line, stop
from support.programs import DHT
from support.redis_server import installed

TIMEOUT = 60
SOCKET_ONLY = "port 0\nunixsocket dht.sock\n"
raises = unittest.TestCase().assertRaisesRegex


@contextlib.contextmanager
def directory():
    with tempfile.TemporaryDirectory(prefix="redis-conf-") as path:
        yield pathlib.Path(path)


class Dht:
    """`dht serve` with a redis.conf, in the working directory `home`.

    `ready` has the fields of the READY line. It is empty if dht refused to start.
    """

    def __init__(self, home, conf, *options):
        self.home = home
        if conf is not None:
            (home / "redis.conf").write_text(conf)
            options = ("--config", "redis.conf", *options)
        command = [DHT, "serve", "--log-segment", "64kb", *options]
        with tempfile.NamedTemporaryFile(dir=home, delete=False) as log:
            self.log = pathlib.Path(log.name)
            self.process = subprocess.Popen(command, cwd=home, stdout=subprocess.PIPE, stderr=log, text=True)
        self.ready = dict(word.split("=", 1) for word in first_line(self.process).split()[2:])

    def __enter__(self):
        assert self.ready, self.log.read_text()
        return self

    def __exit__(self, *_):
        stop(self.process)

    def client(self, **options):
        if "unixsocket" in self.ready:
            options["unix_socket_path"] = str(self.home / self.ready["unixsocket"])
        else:
            options["host"], options["port"] = self.ready["resp"].split(":")
        return redis.Redis(socket_timeout=TIMEOUT, decode_responses=True, retry=None, **options)

    def check_refusal(self, status, words):
        if self.ready:
            stop(self.process)
        assert not self.ready and self.process.wait() == status and words in self.log.read_text(), self.log.read_text()


def wait_until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def tcp_sockets(process):
    """Returns the lines of the kernel's TCP tables that belong to a process."""
    links = {os.readlink(link) for link in pathlib.Path(f"/proc/{process.pid}/fd").iterdir()}
    rows = [row for table in pathlib.Path("/proc/net").glob("tcp*") for row in table.read_text().splitlines()[1:]]
    return [row for row in rows if f"socket:[{row.split()[9]}]" in links]


def test_port_0_serves_only_the_socket_on_all_cores():
    with directory() as home:
        with Dht(home, SOCKET_ONLY + "unixsocketperm 660\ncluster-enabled yes\n") as dht:
            assert tcp_sockets(dht.process) == []
            assert (home / "dht.sock").stat().st_mode & 0o777 == 0o660
            cores = dht.client().info("cpu")["cores"]
            clients = [dht.client() for _ in range(4 * cores)]
            assert [client.incr("count") for client in clients] == list(range(1, len(clients) + 1))
            assert len({line["core"] for line in clients[0].client_list()}) == cores
            assert clients[0].config_get("port", "unixsocket") == {"port": "0", "unixsocket": "dht.sock"}
        assert not (home / "dht.sock").exists()
        Dht(home, "port 0\n").check_refusal(2, "unixsocket")


def test_the_socket_and_the_port_serve_the_same_keys():
    with directory() as home, Dht(home, None, "--port", "0", "--unixsocket", "dht.sock") as dht:
        assert tcp_sockets(dht.process)
        dht.client().set("key", "value")
        assert redis.Redis(*dht.ready["resp"].split(":")).get("key") == b"value"


def test_only_a_stale_socket_file_is_replaced():
    with directory() as home:
        with socket.socket(socket.AF_UNIX) as stale:
            stale.bind(str(home / "dht.sock"))
        with Dht(home, SOCKET_ONLY) as dht:
            Dht(home, SOCKET_ONLY).check_refusal(4, "another program listens")
            assert dht.client().ping()
        (home / "dht.sock").write_text("notes")
        Dht(home, SOCKET_ONLY).check_refusal(4, "not a socket")
        assert (home / "dht.sock").read_text() == "notes"


def test_users_and_dump_are_loaded_from_a_rewritten_redis_conf():
    with directory() as home:
        conf = home / "redis.conf"
        conf.write_text(f'port 0\nunixsocket {home}/dht.sock\ndbfilename old.rdb\nrequirepass "first "\n')
        with subprocess.Popen([installed(), conf], cwd=home, stdout=subprocess.DEVNULL) as server:
            try:
                wait_until((home / "dht.sock").exists)
                client = redis.Redis(unix_socket_path=str(home / "dht.sock"), password="first ")
                client.execute_command("ACL", "SETUSER", "ann", "on", ">second", "allkeys", "allcommands")
                client.config_set("slowlog-max-len", 7)
                client.config_rewrite()
                client.set("key", "value")
            finally:
                server.terminate()
        with Dht(home, conf.read_text()) as dht:
            assert dht.client(password="first ").config_get("slowlog-max-len") == {"slowlog-max-len": "7"}
            assert dht.client(username="ann", password="second").acl_whoami() == "ann"
            hashed = re.search(r"user default .*#(\w+)", conf.read_text())[1]
            for wrong in (None, "first", "second", hashed):
                with raises(redis.AuthenticationError, ""):
                    dht.client(password=wrong).get("key")
            assert dht.client(password="first ").get("key") == "value"


def redis_files(home):
    return {path: path.read_bytes() for path in home.rglob("*") if path.suffix in (".rdb", ".aof", ".manifest")}


def run_redis(home, conf, *commands):
    """Starts Redis in `home` with the configuration `conf`, sends it the commands, and stops it."""
    (home / "redis.conf").write_text(conf)
    with subprocess.Popen([installed(), "redis.conf"], cwd=home, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until((home / "dht.sock").exists)
            client = redis.Redis(unix_socket_path=str(home / "dht.sock"))
            for command in commands:
                client.execute_command(*command)
        finally:
            server.terminate()


def test_only_the_first_start_loads_the_file_that_redis_would_load():
    names = "dir .\nappenddirname logs\nappendfilename log.aof\ndbfilename old.rdb\n"
    for appendonly, members, options in [("yes", {"saved", "logged"}, []), ("no", {"saved"}, ["--cores", "1"])]:
        with directory() as home:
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
                assert dht.client().dbsize() == 0 and "is NOT loaded" in dht.log.read_text()
            assert redis_files(home) == files


def test_a_redis_conf_enables_the_value_size_limit_of_redis():
    with directory() as home:
        conf = SOCKET_ONLY + "dir .\n"
        run_redis(home, conf, ["SETBIT", "bitmap", 200_000_000, 1], ["SAVE"])
        with Dht(home, conf) as dht:
            assert dht.client().setbit("bitmap", 200_000_000, 0) == 1


def test_redis_files_are_loaded_again_after_an_interrupted_first_startup():
    conf = SOCKET_ONLY + "dir .\n"
    for leftover in ("core-0.snapshot.new", "core-0.snapshot"):
        with directory() as home:
            run_redis(home, conf, ["SET", "key", "value"])
            (home / "era-0000-of-1").mkdir()
            (home / "era-0000-of-1" / leftover).write_text("the server never ran with this file")
            with Dht(home, conf) as dht:
                assert dht.client().get("key") == "value"


def test_a_server_that_stores_nothing_loads_the_snapshot_at_every_start():
    with directory() as home:
        conf = SOCKET_ONLY + 'save ""\n'
        run_redis(home, conf, ["SET", "key", 1], ["SAVE"])
        for _ in range(2):
            with Dht(home, conf) as dht:
                assert dht.client().incr("key") == 2
        assert not list(home.glob("era-*"))


def test_startup_fails_if_the_data_cannot_be_loaded():
    with directory() as home:
        conf = SOCKET_ONLY + "dir .\nappendonly yes\nsave 1000 1\n"
        run_redis(home, conf, ["SELECT", 5], ["SET", "key", "whole"], ["SET", "key", "torn"])
        Dht(home, conf + "databases 4\n").check_refusal(5, "1 keys of database 5")
        for path in [home / "dump.rdb", *home.glob("appendonlydir/*.incr.aof")]:
            path.write_bytes(path.read_bytes()[:-3])
        Dht(home, conf + "appendonly no\n").check_refusal(5, "dump.rdb is truncated")
        Dht(home, conf + "aof-load-truncated no\n").check_refusal(5, "`aof-load-truncated yes` loads")
        with Dht(home, conf) as dht:
            assert dht.client(db=5).get("key") == "whole"


def test_user_lines_do_not_turn_off_a_password_of_the_command_line():
    with directory() as home:
        conf = SOCKET_ONLY + "user app on >apples ~* +@all\n"
        with Dht(home, conf, "--requirepass", "secret") as dht, raises(redis.AuthenticationError, ""):
            dht.client().get("key")
        conf += "user default on nopass ~* +@all\n"
        Dht(home, conf, "--requirepass", "secret").check_refusal(2, "would turn off requirepass")


def test_invalid_users_are_refused():
    with directory() as home:
        for lines, message in [
            ("user default off", "no client could authenticate"),
            ("user default on ~* +@all", "no client could authenticate"),
            ("requirepass a\nuser default on nopass ~* +@all", "turn off requirepass"),
            ("user ann on #12 ~* +@all", "exactly 64 characters"),
            ("user ann on >a ~* +@all -flushal", "'-flushal'"),
            ("user ann on >a ~* +@all db=1", "Syntax error"),
            ("user ann\naclfile users.acl", "cannot be combined"),
            ("aclfile missing.acl", "missing.acl"),
        ]:
            Dht(home, f"{SOCKET_ONLY}{lines}\n").check_refusal(2, message)


def test_an_export_from_the_port_of_one_core_warns_that_it_is_partial():
    with directory() as home, Dht(home, None, "--port", "0") as dht:
        for address, warns in [(dht.ready["resp"], False), (re.split("[,-]", dht.ready["cores"])[0], True)]:
            done = subprocess.run([DHT, "export", address], check=True, capture_output=True, text=True)
            assert ("only its share" in done.stderr) == warns, done.stderr


def test_persistence_without_dir_uses_the_working_directory():
    for setting in ("save 900 1", "appendonly yes"):
        with directory() as home:
            for count in (1, 2):
                with Dht(home, SOCKET_ONLY + setting) as dht:
                    assert dht.client().incr("starts") == count


def test_ignored_settings_and_missing_persistence_are_logged():
    with directory() as home, Dht(home, SOCKET_ONLY + "from-the-future 1\n") as dht:
        assert "from-the-future" in dht.log.read_text() and "nothing is stored on disk" in dht.log.read_text()


def test_config_set_takes_effect_or_fails():
    values = ["", "yes", "no", "0", "5", "always", "everysec", "60 1", "AKE", "allkeys-lru"]
    for conf, appendonly in (('save ""', "no"), ("appendonly yes\nappendfsync always", "yes")):
        with directory() as home, Dht(home, SOCKET_ONLY + conf) as dht:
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


def test_a_snapshot_that_cannot_be_written_is_an_error():
    for durability in ("memory", "batch"):
        with directory() as home, Dht(home, SOCKET_ONLY, "--data", "data", "--durability", durability) as dht:
            client = dht.client()
            client.set("key", "value")
            (home / "data").rename(home / "moved")
            for _ in range(2):
                with raises(redis.ResponseError, "cannot be created"):
                    client.save()
            info = client.info("persistence")
            assert (info["rdb_last_bgsave_status"], info["rdb_saves"]) == ("err", 0)
            assert "No such file or directory" in dht.log.read_text()
            (home / "moved").rename(home / "data")
            assert client.save() and client.info("persistence")["rdb_last_bgsave_status"] == "ok"


def test_without_a_directory_no_snapshot_starts():
    with directory() as home, Dht(home, SOCKET_ONLY + 'save ""') as dht:
        client = dht.client()
        for command in (client.save, client.bgsave, client.bgrewriteaof):
            with raises(redis.ResponseError, "--data"):
                command()
        assert client.info("persistence")["rdb_last_bgsave_status"] == "err"


def test_resetstat_decreases_no_counter():
    def counters():
        with urllib.request.urlopen(f"http://{dht.ready['metrics']}/metrics", timeout=TIMEOUT) as response:
            lines = re.findall(r"^(ringwise_dht_\w+_total\S*) (\d+)$", response.read().decode(), re.MULTILINE)
        return {name: int(value) for name, value in lines}

    with directory() as home, Dht(home, None, "--port", "0") as dht:
        client = dht.client()
        for _ in range(2):
            for key in range(20):
                client.set(key, "text", px=1)
                wait_until(lambda key=key: client.get(key) is None)
            for command in ("NOSUCH", "GET"):
                with raises(redis.ResponseError, ""):
                    client.execute_command(command)
            before = counters()
            assert client.config_resetstat() and client.flushall() and client.info("stats")["keyspace_misses"] == 0
            after = counters()
            assert any(before.values()) and all(after[name] >= value for name, value in before.items()), after


def check_cluster(address, keys):
    command = ["redis-cli", "--cluster", "check", address]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == 0 and f"] {keys} keys in" in done.stdout, done.stdout[-500:]
    assert "WARNING" not in done.stdout, done.stdout[:500]


def test_cluster_tools_count_each_key_once():
    with directory() as home, Dht(home, None, "--port", "0") as dht:
        dht.client().mset(dict.fromkeys(range(100), "value"))
        check_cluster(dht.ready["resp"], 100)
        cluster = redis.RedisCluster(*dht.ready["resp"].split(":"))
        cores = [node.redis_connection for node in cluster.get_primaries()]
        assert sum(core.info("keyspace")["db0"]["keys"] for core in cores) == 100


def test_cluster_tools_accept_several_nodes():
    ports = free_ports(4)
    nodes = {node: {"ip": "127.0.0.1", "port": ports[node], "resp": ports[2 + node]} for node in range(2)}
    options = ["--nodes", "nodes.json", "--placement", "ring", "--core-port", "0", "--metrics-port", "0", "--id"]
    with directory() as home:
        (home / "nodes.json").write_text(json.dumps(nodes))
        with Dht(home, None, *options, "0") as first, Dht(home, None, *options, "1"):
            cluster = redis.RedisCluster("127.0.0.1", ports[2])
            for key in range(100):
                cluster.set(key, "value")
            check_cluster(first.ready["resp"], 100)
