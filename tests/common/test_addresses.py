"""Every server listens on a list of addresses. The tests have their own network, so wildcards expose nothing."""

import os
import re
import shutil
import signal
import socket
import subprocess
import urllib.request

import pytest
import redis
from support import namespaces
from support.certificates import Authority
from support.ports import address, addresses
from support.processes import Process, first_line, ready
from support.programs import BALANCER, DHT, EXAMPLES, PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from common.serving import serving

pytestmark = pytest.mark.usefixtures("own_network")

BOTH = ["127.0.0.1", "::1"]
HOSTS = [*BOTH, "127.0.0.2"]
# Each command, and the fields of its READY line that name HTTP ports.
SERVERS = {
    "dht serve --cluster-enabled yes": ["metrics"],
    "balancer serve --replicas 0 --admin-port 0 --admin-listen ::1,127.0.0.1": ["admin"],
    "faas serve --mode pull": ["http"],
    "scheduler serve": ["node-1"],
    "scheduler up --workers 1": ["client"],
    "waves up --units 2 --processes": ["http", "units"],
}


def accepting(port):
    def accepts(host):
        try:
            socket.create_connection((host, port), WAIT_SECONDS_MAX).close()
        except ConnectionError:
            return False
        return True

    return list(filter(accepts, HOSTS))


def get(host, port, path="/", context=None):
    host = f"[{host}]" if ":" in host else host
    url = f"{'https' if context else 'http'}://{host}:{port}{path}"
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    with urllib.request.build_opener(*handlers).open(url, timeout=WAIT_SECONDS_MAX) as response:
        return response.read()


def run(*words):
    return subprocess.run(words, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)


def site(folder, listen, port=0):
    (folder / "index.html").write_text("hello")
    config = folder / "balancer.toml"
    config.write_text(
        f"listen = {listen!r}\nport = {port}\nadmin-port = 0\nstate-directory = '{folder}/state'\n"
        f"[app.site]\nfiles = '{folder}'\n"
    )
    return config


@pytest.mark.parametrize("command", SERVERS)
def test_every_port_opens_on_all_addresses(command, tmp_path):
    listen = ["--listen", "127.0.0.1,::1", "--listen", "localhost"]
    with serving(*command.split(), *listen, "--port", 0, "--data", tmp_path) as fields:
        ports = {name: [port for _, port in addresses(at)] for name, at in fields.items() if re.search(r":\d", at)}
        for name, numbers in ports.items():
            assert all(accepting(port) == BOTH for port in numbers), name
        for name in SERVERS[command]:
            assert all(get(host, ports[name][0], "/metrics") for host in BOTH)


@pytest.mark.parametrize("command", SERVERS)
def test_any_public_address_needs_authentication(command, tmp_path, monkeypatch):
    monkeypatch.setenv("RINGWISE_LISTEN", "127.0.0.1,::")
    program, *words = command.split()
    result = run(PROGRAMS / program, *words, "--port", "0", "--data", tmp_path)
    assert result.returncode == 2
    assert "--listen :: would let everybody" in result.stderr


def test_unusable_addresses_stop_the_start(tmp_path):
    with socket.create_server(("::1", 7100), family=socket.AF_INET6):
        assert "[::1]:7100: another program" in run(DHT, "serve", "--listen=127.0.0.1,::1", "--port=7100").stderr
    config = site(tmp_path, BOTH, 7100)
    assert "two uses" in run(BALANCER, "serve", "--config", config, "--admin-listen=::1", "--admin-port=7100").stderr
    assert "everybody" in run(BALANCER, "serve", "--config", config, "--admin-listen=::1,0.0.0.0").stderr
    assert "at least one address" in run(BALANCER, "check", site(tmp_path, [])).stderr


def test_tls_applies_to_all_addresses():
    authority = Authority()
    tls = authority.issue("server", "IP:127.0.0.1,IP:::1").server_options()
    with serving("waves", "up", "--listen=127.0.0.1,::1", "--port=none", "--tls-port=0", *tls) as fields:
        port = address(fields["tls"])[1]
        assert all(get(host, port, context=authority.context()) for host in BOTH)


@pytest.mark.parametrize(("listen", "warns"), [("::", True), ("::, 127.0.0.1", True), (["0.0.0.0", "::"], False)])
def test_balancer_warns_of_a_site_on_ipv6_alone(listen, warns, tmp_path):
    result = run(BALANCER, "check", site(tmp_path, listen, 80))
    assert "[::]:80" in result.stdout
    assert ("over IPv4" in result.stderr) == warns


@pytest.mark.parametrize("port", [0, 7200])
@pytest.mark.parametrize("release", ["current", "older"])
def test_hot_upgrade_changes_the_addresses_and_keeps_the_ports(release, port, tmp_path, request):
    program = tmp_path / "balancer"
    shutil.copy(request.getfixturevalue("older") / "balancer" if release == "older" else BALANCER, program)
    command = [program, "serve", "--config", site(tmp_path, "127.0.0.1", port)]
    with Process(command, stdout=subprocess.PIPE, text=True) as server, server.stdout:
        fields = first = ready(server, "balancer")
        found = address(first["http"])[1]
        program.unlink()
        shutil.copy(BALANCER, program)
        try:
            for listen, hosts in [
                (BOTH, BOTH),
                (BOTH[::-1], BOTH),
                (["::1", "0.0.0.0", "::"], HOSTS),
                ("::1", ["::1"]),
            ]:
                site(tmp_path, listen, port)
                os.kill(int(fields["pid"]), signal.SIGUSR2)
                fields = dict(word.split("=") for word in first_line(server).split()[2:])
                assert fields["admin"] == first["admin"]
                until(lambda hosts=hosts: accepting(found) == hosts, "removed addresses to close")
                assert {get(host, found) for host in hosts * 8} == {b"hello"}
            site(tmp_path, "::1,127.0.0.1", port)
            os.kill(int(fields["pid"]), signal.SIGHUP)
            until(lambda: "listen stays ::1; changing it to ::1,127.0.0.1" in server.logged(), "the reload's warning")
        finally:
            os.kill(int(fields["pid"]), signal.SIGKILL)


@pytest.mark.parametrize(
    ("words", "has_ipv6", "bound"),
    [
        ("", True, "0.0.0.0 ::"),
        ("--bind 127.0.0.1 -::1", True, "127.0.0.1 ::1"),
        ("--bind 127.0.0.1 -::1", False, "127.0.0.1"),
        ("--bind 127.0.0.1 ::1", False, "127.0.0.1"),
        ("--protected-mode yes", True, "127.0.0.1 ::1"),
        ("--protected-mode yes", False, "127.0.0.1"),
    ],
)
def test_redis_bind_opens_the_addresses_that_exist(words, has_ipv6, bound, tmp_path, monkeypatch):
    monkeypatch.setenv("RINGWISE_REDIS_IMAGE", "1")
    program = tmp_path / "redis-server"
    program.symlink_to(DHT)
    with namespaces.unshared():
        if not has_ipv6:
            namespaces.ip("address del ::1/128 dev lo")
        with (
            Process([program, *words.split()], cwd=tmp_path, stdout=subprocess.PIPE, text=True) as server,
            server.stdout,
        ):
            ready(server, "dht")
            for host in BOTH if has_ipv6 else BOTH[:1]:
                with redis.Redis(host) as client:
                    assert client.config_get("bind") == {"bind": bound}
                    assert host in client.client_info()["addr"]


def test_cluster_clients_get_the_address_that_they_connected_to():
    with serving("dht", "serve", "--listen=127.0.0.1,::1", "--port=0", "--cluster-enabled=yes") as fields:
        for host in BOTH:
            with redis.Redis(host, address(fields["resp"])[1]) as client:
                assert {slots[2][0] for slots in client.execute_command("CLUSTER", "SLOTS")} == {host.encode()}


@pytest.mark.parametrize(("listen", "hosts"), [("127.0.0.1:0,[::1]:0", BOTH), ("[::1]:80, 0.0.0.0:80, [::]:80", HOSTS)])
def test_app_of_the_library_takes_a_list(listen, hosts, tmp_path):
    with Process([EXAMPLES / "shortener", tmp_path, listen]) as server:
        until(lambda: server.logged().count("listening at") == 2, "two listeners")
        [port] = set(re.findall(r"listening at \S+:(\d+)", server.logged()))
        assert accepting(int(port)) == hosts
