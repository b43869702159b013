"""The programs of scripts/ecosystem: one axum application on tokio and on Ringwise, and tokio-postgres on our streams.

`scripts/test library --only ecosystem` builds them.
"""

import contextlib
import http.client
import json
import random
import select
import socket
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import http2
from support.ports import claim
from support.processes import Process, stop
from support.programs import EXAMPLES, PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from websockets.sync.client import connect

from library.postgres import Postgres

pytestmark = pytest.mark.extended

# More than the buffers of the kernel and of the server hold together.
UNREAD_BYTES_MAX = 200_000_000
BLOCK = random.randbytes(50_000)
# The binary frames of BLOCK. The client's mask is zero.
CLIENT_FRAME = b"\x82\xfe" + len(BLOCK).to_bytes(2) + bytes(4) + BLOCK
SERVER_FRAME = b"\x82\x7e" + len(BLOCK).to_bytes(2) + BLOCK
UPGRADE = (
    b"GET /socket HTTP/1.1\r\nHost: site\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)


class Server(Process):
    def __init__(self, program, *words, **options):
        self.address = "127.0.0.1", claim()
        self.host = f"127.0.0.1:{self.address[1]}"
        super().__init__([program, self.host, *words], **options)
        # A connection alone may have reached the short-lived socket with which Ringwise claims its port.
        until(lambda: self.ask("GET", "/missing"), program.name)

    def dial(self):
        return socket.create_connection(self.address, WAIT_SECONDS_MAX)

    def http2(self):
        connection = http2.Connection(self.dial())
        connection.socket.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0))
        connection.expect(http2.SETTINGS)
        return contextlib.closing(connection)

    def websocket(self):
        return connect(f"ws://{self.host}/socket", open_timeout=WAIT_SECONDS_MAX, max_size=None, proxy=None)

    def connect(self):
        return contextlib.closing(http.client.HTTPConnection(*self.address, timeout=WAIT_SECONDS_MAX))

    def ask(self, method, path, body=None, **headers):
        with self.connect() as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.read()


@pytest.fixture(scope="module")
def postgres():
    with tempfile.TemporaryDirectory() as folder:
        yield Postgres(folder)


@pytest.fixture(scope="class")
def database(postgres):
    with postgres.running():
        yield f"host=localhost port={postgres.port} user=postgres password={postgres.env['PGPASSWORD']}"


@pytest.fixture(params=["tokio", "ringwise"])
def server(request, database, tmp_path):
    with Server(PROGRAMS / f"axum_on_{request.param}", database, cwd=tmp_path) as process:
        yield process


def send_until_blocked(connection, block):
    """Repeats a block until the server stops reading. Returns the number of complete blocks that were sent."""
    sent = 0
    while select.select([], [connection], [], 0.3)[1]:
        sent += connection.send(block[sent % len(block) :])
        assert sent < UNREAD_BYTES_MAX, "the server buffers without a bound"
    return sent // len(block)


class TestAxum:
    def test_json(self, server):
        status, body = server.ask("GET", "/items/J%C3%BCrgen")
        assert (status, json.loads(body)["name"]) == (200, "Jürgen")
        assert server.ask("GET", "/missing")[0] == 404

    def test_pool_serves_more_clients_than_it_has_connections(self, server):
        notes = {f"/notes/{number}": random.randbytes(number * 1000).hex().encode() for number in range(40)}
        with ThreadPoolExecutor(len(notes)) as pool:
            assert set(pool.map(lambda path: server.ask("PUT", path, notes[path]), notes)) == {(204, b"")}
            assert list(pool.map(lambda path: server.ask("GET", path), notes)) == [(200, n) for n in notes.values()]
        assert server.ask("GET", "/notes/missing")[0] == 404

    def test_reqwest(self, server):
        for number in range(10):
            assert server.ask("GET", f"/fetch/{number}") == (200, server.ask("GET", f"/items/{number}")[1])
        stop(server)

    def test_timeout_layer(self, server):
        assert server.ask("GET", "/stuck")[0] == 408

    def test_files(self, server, tmp_path):
        content = random.randbytes(5_000_000)
        (tmp_path / "public").mkdir()
        (tmp_path / "public/large").write_bytes(content)
        assert server.ask("GET", "/files/large") == (200, content)
        assert server.ask("GET", "/files/large", Range="bytes=10-19") == (206, content[10:20])
        assert server.ask("GET", "/files/missing")[0] == 404

    def test_events_arrive_before_their_stream_ends(self, server):
        expected = b"data: 0\n\ndata: 1\n\ndata: 2\n\n"
        assert server.ask("GET", "/events/3") == (200, expected)
        with server.connect() as connection:
            connection.request("GET", "/events/1000000000")
            response = connection.getresponse()
            assert response.getheader("Date") and response.read(len(expected)) == expected

    def test_websocket(self, server):
        with server.websocket() as websocket:
            for message in "Grüße", b"", random.randbytes(3_000_000):
                websocket.send(message)
                assert websocket.recv(WAIT_SECONDS_MAX) == message
            assert websocket.ping().wait(WAIT_SECONDS_MAX)
        assert websocket.close_code == 1000

    def test_websocket_over_http2(self, server):
        with server.http2() as connection:
            fields = [(":protocol", "websocket"), ("sec-websocket-version", "13")]
            stream = connection.request("CONNECT", "/socket", fields, end=False)
            assert connection.expect(http2.HEADERS).payload[":status"] == "200"
            connection.send(http2.DATA, 0, stream, b"\x81\x82\0\0\0\0hi")
            assert connection.expect(http2.DATA).payload == b"\x81\x02hi"

    @pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
    def test_large_bodies(self, server, version):
        body = random.randbytes(20_000_000)
        curl = ["curl", "-sS", version, "--noproxy", "*", "--data-binary", "@-", f"http://{server.host}/echo"]
        assert subprocess.check_output(curl, input=body) == body

    @pytest.mark.parametrize(
        ("head", "sent", "echoed"),
        [
            pytest.param(b"POST /echo HTTP/1.1\r\nContent-Length: 1000000000\r\n\r\n", BLOCK, BLOCK, id="body"),
            pytest.param(UPGRADE, CLIENT_FRAME, SERVER_FRAME, id="websocket"),
        ],
    )
    def test_slow_reader_gets_back_pressure_and_loses_nothing(self, server, head, sent, echoed):
        with server.dial() as connection, connection.makefile("rb") as reader:
            connection.sendall(head + sent)
            count = 1 + send_until_blocked(connection, sent)
            assert server.ask("GET", "/items/other")[0] == 200
            while reader.readline().strip():
                pass
            assert all(reader.read(len(echoed)) == echoed for _ in range(count))

    def test_panic_ends_only_its_connection_or_stream(self, server):
        with server.http2() as connection:
            with pytest.raises(ConnectionError):
                server.ask("GET", "/panic")
            assert connection.message(connection.request(path="/panic")).reset is not None
            assert connection.status(connection.request(path="/items/next")) == 200
        stop(server)

    def test_sigterm_closes_idle_connections_and_finishes_requests(self, server):
        with server.connect() as idle, server.connect() as busy, server.websocket():
            idle.request("GET", "/items/first")
            idle.getresponse().read()
            busy.request("POST", "/echo", b"first", {"Content-Length": "9"})
            response = busy.getresponse()
            server.terminate()
            assert idle.sock.recv(1) == b""
            busy.send(b"last")
            assert response.read() == b"firstlast"
            assert server.wait(WAIT_SECONDS_MAX) == 0
        assert "shutdown" not in server.logged()

    def test_request_of_http2_uses_the_database_after_sigterm(self, server):
        with server.http2() as connection:
            stream = connection.request("PUT", "/notes/late", end=False)
            assert connection.status(connection.request(path="/items/first")) == 200
            server.terminate()
            assert connection.goaway()[1] == http2.NO_ERROR
            connection.send(http2.PING, http2.ACK, 0, connection.expect(http2.PING).payload)
            connection.send(http2.DATA, http2.END_STREAM, stream, b"text")
            assert connection.status(stream) == 204
            assert server.wait(WAIT_SECONDS_MAX) == 0

    def test_port_in_use_is_an_error_of_main(self, server):
        second = Process(server.args)
        assert second.wait(WAIT_SECONDS_MAX) == 1 and "Error: " in second.logged()


@pytest.mark.parametrize("transport", ["tcp", "unix"])
def test_handlers_query_postgres_and_reconnect(postgres, transport):
    server = Server(EXAMPLES / "postgres_notes", postgres.addresses[transport], env=postgres.env)
    notes = {f"/notes/{transport}{size}": random.randbytes(2**size).hex().encode() + b"\n" for size in range(19)}
    with ThreadPoolExecutor(len(notes)) as pool:
        with postgres.running():
            assert set(pool.map(lambda path: server.ask("PUT", path, notes[path]), notes)) == {(204, b"")}
            assert server.ask("GET", "/notes/missing")[0] == 404
        assert server.ask("GET", "/notes/missing")[0] == 500
        with postgres.running():
            assert list(pool.map(lambda path: server.ask("GET", path), notes)) == [(200, n) for n in notes.values()]
            stop(server)
