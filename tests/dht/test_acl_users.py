"""Tests ACL users with real dht processes.

The tests cover the ACL file, restarts, the ports other than the main one, failed logins, and three replicated nodes.
"""

import json
import signal
import urllib.request

import redis
from support.programs import DHT
from support.redis_server import Redis
from support.resp import Closed, Wire, decoded
from support.timeouts import QUICK_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import Cluster, ask
from dht.contents import ask_all
from dht.framed import Client as FramedClient
from dht.server import AS_CLUSTER, Server

LIBRARY = "#!lua name=library\nredis.register_function('read', function(_, a) return redis.call('get', a[1]) end)"


class Client(Wire):
    """A connection whose requests are strings of words. `login` is a user name and a password."""

    def __init__(self, address: tuple[str, int], login: str = ""):
        super().__init__(address)
        if login:
            reply = self("AUTH " + login)
            assert reply == b"OK", reply

    def __call__(self, request: str):
        return decoded(self.ask(*request.split()))


def page(server: Server, path: str) -> str:
    with urllib.request.urlopen(f"http://{server.keys['metrics']}{path}", timeout=WAIT_SECONDS_MAX) as response:
        return response.read().decode()


def test_only_saved_users_survive_the_restart_of_a_single_node(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("# Operators\r\nuser default off\r\nuser admin on >sesame ~* &* +@all -migrate\r\n", "utf-16")
    file.chmod(0o640)
    options = ("--aclfile", file, "--data", tmp_path / "data", "--log-segment", "1mb")
    with Server(*options) as server:
        admin = redis.Redis(*server.resp, username="admin", password="sesame", decode_responses=True)
        password = admin.acl_genpass()
        admin.acl_setuser("app", True, passwords=[f"+{password}"], commands=["+get", "+fcall"], keys=["app:*"])
        assert admin.acl_save() and admin.acl_setuser("unsaved") and admin.function_load(LIBRARY)
        assert len(password) == 64 and password not in file.read_text() and file.stat().st_mode & 0o777 == 0o640
    with Server(*options) as server, Client(server.resp, f"app {password}") as app:
        admin = redis.Redis(*server.resp, username="admin", password="sesame", decode_responses=True, protocol=3)
        assert admin.acl_users() == ["admin", "app", "default"] and admin.acl_genpass() != password
        assert app("FCALL read 0 app:1") is None and b"ACL failure" in app("FCALL read 0 other")
        [entry] = admin.acl_log()
        assert (entry["context"], entry["object"], entry["username"]) == ("lua", "other", "app")
        file.write_text("user admin on >sesame +@all\nuser app +nosuch\n")
        assert b"line 2" in Client(server.resp, "admin sesame")("ACL LOAD") and app("GET app:1") is None
        file.write_text("user admin on >sesame +@all\n")
        assert admin.acl_load() and app.until_closed() == b""
        assert ask(server.resp, "PING").startswith(b"NOAUTH")


def test_the_other_ports_obey_the_rules():
    with Server(*AS_CLUSTER) as server, Client(server.resp) as admin:
        cluster = redis.RedisCluster(*server.resp)
        cluster.execute_command("ACL SETUSER", "app", "on", ">apples", "(+get ~app:*)", target_nodes="primaries")
        assert len(admin("ACL GETUSER app")[-1]) == 1
        admin("SET app:hidden 1")
        until(lambda: "app:hidden" in page(server, "/keys"), "the survey of the keys")
        assert admin("ACL SETUSER default resetkeys") == b"OK"
        assert "app:hidden" not in page(server, "/keys")
        assert all(ask(core, "GET", "app:hidden").startswith(b"NOPERM") for core in server.cores)
        frames = FramedClient(server.frame)
        assert b"NOPERM" in frames.ask(b"get app:hidden")
        assert frames.ask(b"auth app:apples") == b"SUCCESS" and frames.ask(b"get app:hidden") == b"1"
        assert b"NOPERM" in frames.ask(b"rem app:hidden")
        assert b"user=app" in admin("CLIENT LIST") and admin("CLIENT KILL USER app") == 1


def test_a_repeated_wrong_password_counts_once_on_all_ports():
    with Server(*AS_CLUSTER, "--max-failed-logins", "3", "--spread", "always") as server:
        ask(server.resp, "ACL", "SETUSER", "ann", "on", ">apples")
        for core in server.cores * 3:
            assert ask(core, "AUTH", "ann", "old").startswith(b"WRONGPASS")
            assert ask(core, "HELLO", 3, "AUTH", "ann", "older").startswith(b"WRONGPASS")
            assert b"too many" not in FramedClient(server.frame).ask(b"auth ann:old")
            assert ask(core, "AUTH", "ann", "apples") == b"OK"
        FramedClient(server.frame).ask(b"auth ann:guess")
        for core in server.cores:
            assert b"too many failed logins" in ask(core, "AUTH", "ann", "apples")


def test_failed_logins_lock_out_only_one_user_on_all_ports():
    with Server(*AS_CLUSTER, "--max-failed-logins", "3") as server, Client(server.resp) as admin:
        admin("ACL SETUSER ann on >apples +ping")
        admin("ACL SETUSER bob on >berries")
        ann = Client(server.resp, "ann apples")
        for number, core in enumerate((server.cores * 3)[:3]):
            assert ask(core, "AUTH", "ann", f"wrong {number}").startswith(b"WRONGPASS")
        for core in server.cores:
            assert b"too many failed logins" in ask(core, "HELLO", 3, "AUTH", "ann", "apples")
        assert b"too many failed logins" in FramedClient(server.frame).ask(b"auth ann:apples")
        assert ann("PING") == b"PONG" and ask(server.resp, "AUTH", "bob", "berries") == b"OK"
        lines = [line for line in page(server, "/metrics").splitlines() if line.startswith("ringwise_dht_limited")]
        assert sum(int(line.split()[-1]) for line in lines) == len(server.cores) + 1
        assert admin("CONFIG SET max-failed-logins 0") == admin("AUTH ann apples") == b"OK"


def test_monitors_and_logs_show_no_passwords():
    with Server(*AS_CLUSTER, "--slowlog-log-slower-than", "0") as server, Client(server.resp) as monitor:
        monitor("MONITOR")
        for core in server.cores:
            client = Client(core, "default secret")
            for request in ["ACL SETUSER ann >secret", "AUTH ann secret", "CONFIG SET timeout 0 requirepass secret"]:
                client(request)
        client("ECHO last")
        shown = client.ask("SLOWLOG", "GET", -1) + client.ask("ACL", "LOG") + client.ask("CONFIG", "GET", "*")
        while b"last" not in (line := monitor.reply()):
            shown += line
        assert b"SETUSER" in shown and b"secret" not in shown, shown


class ClusterWithUsers(Cluster):
    def status(self, node: int) -> dict:
        with Client(self.addresses[node]) as client:
            client("AUTH admin sesame")
            reply = client("REPLICATION STATUS")
        if not reply.startswith(b"{"):
            raise Closed(reply)
        return json.loads(reply)

    def admin(self, node: int, login: str = "admin sesame") -> Client:
        """Waits until a node serves requests."""

        def connect() -> Client | None:
            client = Client(self.addresses[node])
            return client if client("AUTH " + login) == client("SET probe 1") == b"OK" else None

        return until(connect, f"a write through node {node}")

    def await_requirepass(self, node: int) -> None:
        """Waits until a starting node has applied `requirepass`, which is the test's last change to the users."""
        until(lambda: ask(self.addresses[node], "PING").startswith(b"NOAUTH"), f"requirepass on node {node}")

    def check_users(self) -> None:
        for node in self.processes:
            address = self.addresses[node]
            assert self.admin(node)("ACL USERS") == [b"admin", b"app", b"default"]
            assert ask(address, "GET", "app:1").startswith(b"NOAUTH")
            with Client(address, "app apples") as app:
                assert b"ACL failure" in app("EVAL return(redis.call('get','probe')) 0")
                for mode in ("READWRITE", "READONLY"):
                    assert app(mode) == b"OK" and app("GET app:1") is None and app("GET probe").startswith(b"NOPERM")


def test_users_are_replicated_and_survive_failovers_and_restarts():
    with ClusterWithUsers(DHT, *QUICK_ELECTIONS, "--log-segment", "1mb") as cluster:
        conf = cluster.folder / "redis.conf"
        conf.write_text("user admin on >sesame ~* &* +@all\nuser old on >olives ~* &* +@all\n")
        cluster.options += ("--config", conf)
        cluster.form()
        leader = cluster.leader()
        follower, lagging = (node for node in cluster.members if node != leader)
        idle, subscriber = (Client(cluster.addresses[follower], "old olives") for _ in range(2))
        subscriber("SUBSCRIBE news")
        anonymous = Client(cluster.addresses[follower])
        # The follower must accept this connection before the password is set.
        assert anonymous("PING") == b"PONG"
        cluster.kill(lagging)
        admin = cluster.admin(follower)
        assert admin("ACL SETUSER app on >apples ~app:* +@all -@admin") == b"OK"
        assert admin("ACL DELUSER old") == 1 and admin("CONFIG SET requirepass dates") == b"OK"
        assert idle.until_closed() == subscriber.until_closed() == anonymous.until_closed() == b""
        cluster.check_users()
        cluster.start(lagging)
        cluster.await_requirepass(lagging)
        cluster.check_users()
        cluster.kill(leader)
        cluster.check_users()
        # One node restarts from a snapshot, and the others from their logs.
        until(lambda: cluster.admin(follower)("SAVE") == b"OK", "a snapshot")
        cluster.kill(follower, signal.SIGTERM)
        cluster.kill(lagging)
        for node in cluster.members:
            cluster.start(node)
        cluster.add(4, through=follower)
        until(lambda: ask(cluster.addresses[4], "AUTH", "app", "apples") == b"OK", "the users of the new node")
        for node in cluster.members:
            cluster.await_requirepass(node)
        cluster.check_users()
        assert "override the configuration of these users: default, old" in cluster.log(follower).read_text()


def test_the_acl_file_of_a_cluster_revives_no_user_and_lost_access_can_be_restored():
    with ClusterWithUsers(DHT, "--log-segment", "1mb") as cluster:
        file = cluster.folder / "users.acl"
        file.write_text("user admin on >sesame ~* +@all\n")
        cluster.options += ("--aclfile", file)
        cluster.add(1, through=None)
        admin = cluster.admin(1)
        assert admin("ACL SETUSER app") == admin("ACL SAVE") == b"OK" and admin("ACL DELUSER app") == 1
        until(lambda: admin("SAVE") == b"OK", "a snapshot")
        cluster.kill(1)
        cluster.start(1)
        admin = cluster.admin(1)
        assert admin("ACL GETUSER app") is None
        assert admin("ACL LOAD") == b"OK" and admin("ACL GETUSER app")
        assert admin("ACL DELUSER admin") == 1
        cluster.kill(1)
        file.write_text("rescue:rope\n")
        cluster.commands[1][-2] = "--auth-file"
        cluster.start(1)
        assert cluster.admin(1, "rescue rope")("ACL USERS") == [b"app", b"default", b"rescue"]


def test_thousands_of_users_are_listed_as_in_redis(tmp_path):
    """The unit tests of the user table check that a change copies only a few users."""
    names = [f"user{number * 7919 % 9000}" for number in range(9000)]
    requests = [["ACL", "SETUSER", name, "on", f">{name}", "+ping"] for name in names] + [["ACL", "USERS"]]
    requests += [["ACL", "DELUSER", name] for name in names[:8000]]
    requests += [["ACL", "SAVE"], ["ACL", "LOAD"]]

    def replies(address):
        with Wire(address) as wire:
            changes = ask_all(wire, requests)
        with Wire(address) as wire:
            return changes + ask_all(wire, [["ACL", "USERS"], ["AUTH", names[-1], names[-1]]])

    for name in ("ours", "theirs"):
        (tmp_path / name).touch()
    options = (
        "--aclfile",
        tmp_path / "ours",
        "--data",
        tmp_path / "data",
        "--log-segment",
        "1mb",
        "--spread",
        "always",
    )
    with Server(*options) as server, Redis(aclfile=tmp_path / "theirs") as reference:
        assert replies(server.resp) == replies(reference.resp)
