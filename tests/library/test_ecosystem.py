"""The examples of scripts/ecosystem: an axum router on hyper, and tokio-postgres with a real PostgreSQL.

`scripts/test library --only ecosystem` builds them.
"""

import contextlib
import http.client
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from benchmarks.tools import find_program
from support.ports import claim
from support.processes import Process, stop
from support.programs import EXAMPLES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

pytestmark = pytest.mark.extended


class Example(Process):
    def __init__(self, name, *words, **options):
        self.address = "127.0.0.1", claim()
        super().__init__([f"{EXAMPLES}/{name}", f"127.0.0.1:{self.address[1]}", *words], **options)
        until(lambda: socket.create_connection(self.address), name).close()

    def connect(self):
        return contextlib.closing(http.client.HTTPConnection(*self.address, timeout=WAIT_SECONDS_MAX))

    def ask(self, method, path, body=None):
        with self.connect() as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read()


class Postgres:
    def __init__(self, folder):
        self.program = Path(find_program("PostgreSQL", may_install=False)).resolve()
        self.port = claim()
        self.addresses = {"tcp": f"localhost:{self.port}", "unix": f"unix:{folder}/.s.PGSQL.{self.port}"}
        password = os.urandom(16).hex()
        self.env = os.environ | {"PGDATA": folder, "PGUSER": "postgres", "PGPASSWORD": password}
        self.options = {"cwd": folder, "env": self.env}
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            shutil.chown(folder, "nobody")
            self.options["user"] = "nobody"
        initdb = [self.program.with_name("initdb"), "--username=postgres", "--no-locale", "--no-sync"]
        subprocess.run(initdb, check=True, **self.options)
        Path(folder, "pg_hba.conf").write_text("local all all scram-sha-256\nhost all all all scram-sha-256\n")
        setup = f"ALTER USER postgres PASSWORD '{password}'; CREATE TABLE notes (name text PRIMARY KEY, body text)"
        subprocess.run([self.program, "--single", "postgres"], input=setup.encode(), check=True, **self.options)

    @contextlib.contextmanager
    def running(self):
        process = Process([self.program, f"--port={self.port}", "--unix_socket_directories=."], **self.options)
        try:
            until(lambda: "ready to accept connections" in process.logged(), "PostgreSQL")
            yield
        finally:
            process.send_signal(signal.SIGINT)
            process.wait(WAIT_SECONDS_MAX)


@pytest.fixture(scope="module")
def postgres():
    with tempfile.TemporaryDirectory() as folder:
        yield Postgres(folder)


def test_axum_routes_requests_and_streams_bodies():
    server = Example("axum_router")
    assert server.ask("GET", "/hello/J%C3%BCrgen") == (200, "Hello, Jürgen!".encode())
    assert server.ask("GET", "/missing")[0] == 404
    body = random.randbytes(20_000_000)
    curl = ["curl", "-sS", "--noproxy", "*", "--data-binary", "@-", f"http://127.0.0.1:{server.address[1]}/echo"]
    assert subprocess.check_output(curl, input=body) == body


def test_shutdown_of_axum_closes_idle_connections_and_finishes_requests():
    server = Example("axum_router")
    with server.connect() as idle, server.connect() as busy:
        idle.request("GET", "/hello/you")
        idle.getresponse().read()
        busy.request("POST", "/echo", b"first", {"Content-Length": "9"})
        response = busy.getresponse()
        server.terminate()
        assert idle.sock.recv(1) == b""
        busy.send(b"last")
        assert response.read() == b"firstlast"
        assert server.wait(WAIT_SECONDS_MAX) == 0


@pytest.mark.parametrize("transport", ["tcp", "unix"])
def test_handlers_query_postgres_and_reconnect(postgres, transport):
    server = Example("postgres_notes", postgres.addresses[transport], env=postgres.env)
    notes = {f"/notes/{transport}{size}": random.randbytes(2**size).hex().encode() + b"\n" for size in range(19)}
    with ThreadPoolExecutor(len(notes)) as pool:
        with postgres.running():
            assert set(pool.map(lambda path: server.ask("PUT", path, notes[path]), notes)) == {(204, b"")}
            assert server.ask("GET", "/notes/missing")[0] == 404
        assert server.ask("GET", "/notes/missing")[0] == 500
        with postgres.running():
            assert list(pool.map(lambda path: server.ask("GET", path), notes)) == [(200, n) for n in notes.values()]
            stop(server)
