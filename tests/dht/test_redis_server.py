"""Tests the command line of redis-server, and the settings and ACL rules of the latest Redis and Valkey."""

import contextlib
import os
import re
import signal
import subprocess

import pytest
from support.certificates import Authority
from support.installs import conda_program
from support.ports import free_ports
from support.processes import Process, first_line, ready, stop
from support.programs import DHT, ROOT
from support.reference_servers import PACKAGES, version_of
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.server import Server

ENVIRONMENT = {"RINGWISE_LOG_SEGMENT": "64kb"}


@pytest.fixture
def link(tmp_path, monkeypatch):
    """A link to dht named redis-server. Its directory becomes the working directory."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "redis-server").symlink_to(DHT)
    return tmp_path / "redis-server"


class Running(contextlib.AbstractContextManager):
    """Runs dht or Redis on a free port, which follows `words` on the command line."""

    def __init__(self, *words, stdin="", **variables):
        (port,) = free_ports(1)
        environment = os.environ | ENVIRONMENT | variables
        self.process = Process(
            [*words, "--port", port, *(["-"] if stdin else [])], stdin=subprocess.PIPE, env=environment
        )
        with self.process.stdin:
            self.process.stdin.write(stdin.encode())
        self.ready = until(self.ready_line, "the start")[0]
        self.wire = Wire(("127.0.0.1", port))

    def ready_line(self):
        assert self.process.poll() is None, self.process.logged()
        return re.search(r"(READY|Ready to accept).*\n", self.process.logged())

    def __exit__(self, *_):
        with self.wire:
            stop(self.process)

    def ask(self, *words):
        return decoded(self.wire.ask(*words))

    def settings(self, *patterns):
        words = [(word or b"").decode() for word in self.ask("CONFIG", "GET", *patterns)]
        return dict(zip(words[::2], words[1::2]))


@pytest.mark.parametrize(
    "words, stdin",
    [
        (["my.conf", "--maxmemory 3mb", "--save", "60", "1", "--TIMEOUT", "70", "--timeout", "80"], ""),
        (["my.conf", "--requirepass", "", "--save", "--timeout", "90"], "timeout 60\nmaxmemory 2mb\n"),
        (["--requirepass", "--a b", "--slowlog-log-slower-than", "-1", "--save", "", "--maxmemory", ""], ""),
        (["--maxmemory", "5mb", "--include", "my.conf", "--requirepass '--a b'"], ""),
        (["--user", "ann", "on", ">a b", "+@all", "-keys", "--user bob", "--replicaof", "no", "one"], ""),
        (["--lua-time-limit", "7", "--busy-reply-threshold", "8", "--acl-pubsub-default", "ALLCHANNELS"], ""),
    ],
)
def test_a_command_line_means_the_same_as_in_redis(link, words, stdin):
    link.with_name("my.conf").write_text('maxmemory 1mb\ntimeout 50\nrequirepass "--a b"\n')
    names = ["maxmemory", "timeout", "slowlog-log-slower-than", "busy-reply-threshold", "acl-pubsub-default"]
    results = []
    for program in ([link], [DHT, "serve"], [conda_program(*PACKAGES[1])]):
        ports = {"RINGWISE_FRAME_PORT": "0", "RINGWISE_METRICS_PORT": "0", "RINGWISE_CORE_PORT": "0"}
        with Running(*program, *words, "--bind", "127.0.0.1", stdin=stdin, **ports) as server:
            results.append([server.ask("AUTH", "--a b"), server.settings(*names), server.ask("ACL", "LIST")])
    assert results[0] == results[1] == results[2]


@pytest.mark.parametrize(
    "words, count",
    [([], 2), (["--appendonly", "no"], 2), (["--save", "", "--appendonly", "yes"], 2), (["--dir", ".", "--save"], 1)],
)
def test_data_is_kept_unless_persistence_is_off(link, words, count):
    for expected in (1, count):
        with Running(link, *words) as server:
            assert server.ask("INCR", "starts") == expected
            assert b"redis_mode:standalone" in server.ask("INFO", "server")


@pytest.mark.usefixtures("own_network")
@pytest.mark.parametrize(
    "image, words, host, warns",
    [
        ("", "", "127.0.0.1", False),
        ("", "--bind 0.0.0.0", "127.0.0.1", False),
        ("1", "", "0.0.0.0", True),
        ("1", "--bind 127.0.0.1 --cluster-enabled yes", "127.0.0.1", False),
        ("1", "--protected-mode yes", "127.0.0.1", False),
        ("1", "--protected-mode yes --requirepass secret", "0.0.0.0", False),
    ],
)
def test_only_the_image_opens_its_one_port_without_a_password(link, image, words, host, warns):
    with Running(link, *words.split(), RINGWISE_REDIS_IMAGE=image) as server:
        rows = subprocess.check_output(["ss", "-Hltn"], text=True, timeout=WAIT_SECONDS_MAX).splitlines()
        hosts, ports = map(set, zip(*(row.split()[3].rsplit(":", 1) for row in rows)))
        assert hosts - {"[::]" if host == "0.0.0.0" else "[::1]"} == {host} and len(ports) == 1
        assert ("without a password" in server.process.logged()) == warns


def test_options_of_dht_work_and_options_override_variables(link):
    words = ["--maxmemory=1mb", "--strict-pipelines", "--save", "--metrics-port", "0"]
    with Running(DHT, *words, RINGWISE_MAX_MEMORY="2mb") as server:
        assert server.settings("maxmemory") == {"maxmemory": "1048576"} and "metrics=" in server.ready
    assert version_of(link.rename("valkey-server").absolute()) >= (8, 4)


def test_an_option_of_redis_keeps_the_meaning_of_a_toml_file(tmp_path):
    (tmp_path / "dht.toml").write_text('port = 0\ndata = "kept"\nlog-segment = "64kb"\n')
    with Server("--config", "dht.toml", "--appendonly", "yes", port=None, cwd=tmp_path) as server:
        assert server.frame and list(tmp_path.glob("kept/era-*"))


def test_the_ready_line_of_redis_follows_the_loading_of_the_data(link):
    (port,) = free_ports(1)
    for count in (1, 2):
        server = Process([link, "--port", port], env=os.environ | ENVIRONMENT, stdout=subprocess.PIPE, text=True)
        ready(server, "dht")
        assert first_line(server) == "* Ready to accept connections tcp"
        with Wire(("127.0.0.1", port)) as wire:
            assert decoded(wire.ask("INCR", "starts")) == count
        stop(server)
        assert server.logged().count("* Ready to accept connections") == 1


@pytest.mark.parametrize(
    "name", ["REDIS_PASSWORD", "VALKEY_PASSWORD", "REDIS_PASSWORD_FILE", "REDIS_ARGS", "REDIS_EXTRA_FLAGS"]
)
def test_the_entry_point_logs_the_name_of_a_variable_that_it_applies(tmp_path, name):
    (tmp_path / "secret").write_text("secret")
    (tmp_path / "redis-server").write_text('#!/bin/sh\necho "$@"')
    (tmp_path / "redis-server").chmod(0o755)
    variables = {"PATH": tmp_path, "SKIP_DROP_PRIVS": "1", name: "secret"}
    for words, applies in [([], True), (["--appendonly", "yes"], False)]:
        command = ["/bin/bash", ROOT / "scripts/container/redis/docker-entrypoint.sh", *words]
        done = subprocess.run(command, cwd=tmp_path, env=variables, check=True, capture_output=True, text=True)
        assert ("secret" in done.stdout) == (f"{name} applies" in done.stderr) == applies
        assert "secret" not in done.stderr


def test_a_link_accepts_subcommands(link):
    with Running(link, "serve", "--frame-port=0", "--metrics-port=0", "--core-port=0") as server:
        assert "metrics=" in server.ready


@pytest.mark.parametrize("log", ["", "log"])
def test_daemonize_returns_once_the_server_is_ready(link, log):
    (port,), pidfile = free_ports(1), link.with_name("pid")
    command = [link, "--port", str(port), "--daemonize", "yes", "--pidfile", "pid", "--logfile", log]
    for count in (1, 2):
        subprocess.run(command, env=os.environ | ENVIRONMENT, capture_output=True, check=True, timeout=WAIT_SECONDS_MAX)
        pid = int(pidfile.read_text())
        try:
            with Wire(("127.0.0.1", port)) as wire:
                assert decoded(wire.ask("INCR", "starts")) == count and os.getsid(pid) == pid
        finally:
            os.kill(pid, signal.SIGTERM)
        until(lambda: not pidfile.exists(), "the shutdown")
    assert not log or "drained" in link.with_name(log).read_text()


def test_login_by_certificate_is_refused_only_if_clients_would_gain_rights(link):
    authority = Authority()
    pair = authority.issue("server")
    words = [link, "--tls-port", *free_ports(1), "--tls-cert-file", pair.cert, "--tls-key-file", pair.key]
    words += ["--tls-ca-cert-file", authority.cert, "--tls-auth-clients-user", "CN", "--user ann on +get"]
    with Running(*words, "--requirepass", "secret") as server:
        assert "cannot log a client in" in server.process.logged()
    process = Process([*words, "--port", 0])
    assert process.wait(WAIT_SECONDS_MAX) == 2 and "rights of `default`" in process.logged()


def test_harmless_unsupported_values_only_warn(link):
    words = "--databases 64 --maxmemory-policy allkeys-lrm --notify-keyspace-events ExocS --loadmodule a.so b"
    with Running(link, *words.split()) as server:
        expected = {"databases": "16", "maxmemory-policy": "allkeys-lru", "notify-keyspace-events": "xocE"}
        assert server.settings(*expected) == expected
        assert all(name in server.process.logged() for name in [*expected, "loadmodule"])


@pytest.mark.parametrize(
    "words, message",
    [
        ("--requirepass", "has no value"),
        ("--requirepass my secret", "one value"),
        ("--requirepas secret", "did you mean requirepass"),
        ("--save 60", "pairs"),
        ("--daemonize yes -", "standard input"),
        ("--daemonize yes --aclfile absent", "No such file"),
        ("--sentinel", "Sentinel"),
        ("--key-file key -", "standard input"),
        ("--rename-command flushal secret", "no such command"),
        ("--rename-command flushall get", "already has"),
        ("--rename-command config|set secret", "subcommand"),
    ],
)
def test_invalid_command_lines_are_refused(link, words, message):
    process = Process([link, "--port", *free_ports(1), *words.split()])
    assert process.wait(WAIT_SECONDS_MAX) == 2 and message in process.logged() and "secret" not in process.logged()


@pytest.mark.parametrize("package", PACKAGES[1:], ids=lambda package: package[0])
def test_all_settings_and_acl_names_are_accepted(link, package):
    conf = link.with_name("my.conf")
    conf.write_text('bind 127.0.0.1\nsave ""\naclfile users.acl\n')
    link.with_name("users.acl").touch()
    with Running(conda_program(*package), conf) as original:
        names = original.ask("COMMAND", "LIST") + [b"@" + name for name in original.ask("ACL", "CAT")]
        for user, sign in (("granted", b"+"), ("denied", b"-")):
            assert original.ask("ACL", "SETUSER", user, "(+get ~a)", *(sign + name for name in names)) == b"OK"
        assert original.ask("CONFIG", "SET", "slowlog-max-len", 7) == b"OK"
        assert original.ask("ACL", "SAVE") == original.ask("CONFIG", "REWRITE") == b"OK"
        settings = original.settings("*")
    options = [word for name, value in settings.items() for word in (f"--{name}", value)]
    lines = "".join(f'{name} "{value}"\n' for name, value in settings.items())
    serve = [DHT, "serve", "--frame-port", 0, "--metrics-port", 0]
    for words, stdin in [([link, conf], ""), ([link], lines), ([*serve, *options], "")]:
        with Running(*words, stdin=stdin) as server:
            assert server.ask("ACL", "USERS") == [b"default", b"denied", b"granted"]
            assert server.settings("slowlog-max-len") == {"slowlog-max-len": "7"}
