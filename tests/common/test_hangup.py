"""SIGHUP and a closed terminal end no server, but still end a client."""

import os
import signal
import socket
import subprocess
import sys

import pytest
import requests
from dht.cluster.replicas import ask
from support.ports import address, claim
from support.process_tree import descendants, read
from support.processes import Process, ready, stop
from support.programs import DHT, EXAMPLES, FAAS, LOADGEN, PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from common.serving import serving

# Each server, and the name of its port for /healthz.
SERVERS = {
    "dht serve --data data --log-segment 64kb": "metrics",
    "balancer serve --admin-port 0 --replicas 1": "admin",
    "faas serve --store memory --workers 1 --allow-unrestricted": "http",
    "scheduler up --workers 1 --data data": "client",
    "waves up --units 2": "http",
}


def start(command, **options):
    """Starts a program in its own session. SIGHUP has its default action, even if the tests run under nohup."""
    return Process(["env", "--default-signal=HUP", *command], start_new_session=True, **options)


@pytest.fixture
def closed_terminal():
    master, terminal = os.openpty()
    os.close(master)
    yield terminal
    os.close(terminal)


def status_of(at, path):
    return requests.get(f"http://{at}{path}", timeout=WAIT_SECONDS_MAX).status_code


def workers_of(at):
    return requests.get(f"http://{at}/workers", timeout=WAIT_SECONDS_MAX).json()["workers"]


@pytest.mark.parametrize("command", SERVERS)
def test_a_server_survives_during_and_after_its_start(command, tmp_path, closed_terminal):
    program, *words = command.split()
    words += ["--python", sys.executable] if program == "faas" else []
    config = tmp_path / "config.toml"
    os.mkfifo(config)
    streams = {"stdout": subprocess.PIPE, "stderr": closed_terminal, "text": True}
    server = start([PROGRAMS / program, *words, "--port", 0, "--config", config], cwd=tmp_path, **streams)
    # The server waits for the end of its configuration. A reload finds an ordinary file.
    with config.open("w"):
        config.unlink()
        config.touch()
        server.send_signal(signal.SIGHUP)
    at = ready(server, program)[SERVERS[command]]
    until(lambda: status_of(at, "/healthz") == 200, "the start")
    if program == "faas":
        # The server is ready before its worker, which cannot block a signal until it has reached `main`.
        until(lambda: workers_of(at), "the worker to join")
    own = {pid for pid in [server.pid, *descendants(server.pid)] if read(pid, "comm") == f"{program}\n"}
    for pid in own:
        os.kill(pid, signal.SIGHUP)
    assert status_of(at, "/healthz") == 200 and own <= {server.pid, *descendants(server.pid)}
    stop(server)


def test_a_worker_survives(closed_terminal):
    with serving("faas", "serve", "--port", 0, "--store", "memory", "--mode", "pull") as keys:
        words = ["--python", sys.executable, "--allow-unrestricted", 1, f"tcp://{keys['dispatch']}"]
        worker = start([FAAS, "worker", *words], stdout=closed_terminal, stderr=closed_terminal)
        until(lambda: descendants(worker.pid), "the worker's first child")

        def has_joined():
            os.killpg(worker.pid, signal.SIGHUP)
            return workers_of(keys["http"])

        until(has_joined, "the worker to join")
        stop(worker)


def test_an_agent_survives():
    agent = start([LOADGEN, "agent", "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE, text=True)
    ready(agent, "loadgen")
    agent.send_signal(signal.SIGHUP)
    stop(agent)


def test_a_program_of_the_library_survives(tmp_path, closed_terminal):
    at = f"127.0.0.1:{claim()}"
    server = start([EXAMPLES / "shortener", tmp_path / "data", at], stderr=closed_terminal)
    until(lambda: status_of(at, "/absent") == 404, "the start")
    server.send_signal(signal.SIGHUP)
    assert status_of(at, "/absent") == 404
    stop(server)


def test_dht_outlives_the_terminal_of_its_prompt():
    master, terminal = os.openpty()
    server = start([DHT, "serve", "--port", 0, "--prompt"], stdin=terminal, stdout=subprocess.PIPE, text=True)
    os.close(terminal)
    at = address(ready(server, "dht")["resp"])
    os.write(master, b"put apples 5\n")
    until(lambda: ask(at, "GET", "apples") == b"5", "the prompt's write")
    os.close(master)
    until(lambda: "still serving" in server.logged(), "the end of the prompt")
    assert ask(at, "GET", "apples") == b"5"
    stop(server)


@pytest.mark.parametrize("command", ["dht export {}", "loadgen run http://{} --duration 600s"])
def test_a_client_ends(command):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_SECONDS_MAX)
        program, *words = command.format("{}:{}".format(*listener.getsockname())).split()
        client = start([PROGRAMS / program, *words])
        with listener.accept()[0]:
            client.send_signal(signal.SIGHUP)
            assert client.wait(WAIT_SECONDS_MAX) == -signal.SIGHUP
