"""A server that runs out of file descriptors refuses new clients, and can still write its files."""

import contextlib
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from dht.cluster.replicas import ask
from dht.server import Server
from support.ports import address
from support.processes import Process, ready, stop
from support.programs import PROGRAMS
from support.resp import Wire
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

LIMIT = 200
LIMITED = ["prlimit", f"--nofile={LIMIT}"]
TWO_CORES = ["--cores", ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))]


@contextlib.contextmanager
def too_many_clients(at):
    """Keeps more connections open than the server has descriptors."""
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(socket.create_connection(at, WAIT_SECONDS_MAX)) for _ in range(2 * LIMIT)]


def await_refusals(at):
    for _ in range(3):
        with too_many_clients(at) as clients:
            assert clients[-1].recv(1) == b""


def test_dht_keeps_saving_while_it_refuses_clients(tmp_path):
    options = [*TWO_CORES, "--data", tmp_path, "--durability", "sync", "--log-segment", "1mb"]
    server = Server(*options, under=LIMITED).start()
    with Wire(server.resp) as writer, too_many_clients(server.resp), ThreadPoolExecutor() as pool:
        refusals = pool.submit(await_refusals, server.resp)
        count = 0
        while count < 5 or not refusals.done():
            assert writer.ask("SET", "large", "x" * 600_000) == b"+OK\r\n"
            assert writer.ask("SAVE") == b"+OK\r\n"
            count = int(writer.ask("INCR", "count")[1:])
        refusals.result()
    until(lambda: ask(server.resp, "PING") == b"PONG", "a new client to be served")
    server.kill()
    with server:
        assert int(ask(server.resp, "GET", "count")) == count


def test_clients_of_a_server_without_a_log_wait_for_descriptors():
    with Server(*TWO_CORES, under=LIMITED) as server, too_many_clients(server.resp) as clients:
        until(lambda: len(os.listdir(f"/proc/{server.process.pid}/fd")) >= LIMIT, "the descriptors to run out")
        clients[-1].sendall(b"PING\r\n")
        for client in clients[:-1]:
            client.close()
        assert clients[-1].recv(7) == b"+PONG\r\n"


@pytest.mark.parametrize(("program", "listener", "options"), [("faas", "http", TWO_CORES), ("scheduler", "node-1", [])])
def test_other_servers_keep_descriptors_free(tmp_path, program, listener, options):
    command = [*LIMITED, PROGRAMS / program, "serve", "--port", 0, "--data", tmp_path / "data", *options]
    process = Process([*command, "--allow-unrestricted"], stdout=subprocess.PIPE, text=True)
    with process.stdout:
        with too_many_clients(address(ready(process, program)[listener])):
            until(lambda: "refusing new clients" in process.logged(), "the warning")
            assert len(os.listdir(f"/proc/{process.pid}/fd")) < LIMIT - 32
        stop(process)
