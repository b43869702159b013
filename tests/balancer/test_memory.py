"""Tests that the balancer keeps serving visitors within 512 MiB while 1,000 connections stall.

The visitors and the stalled clients use the same application. By default, all kinds of stalled connections are mixed in
one run. With --full, each kind also gets runs of its own, with and without TLS.
Each run prints the balancer's peak resident memory, which pytest shows with `-s`.
"""

import contextlib
import http.server
import os
import socket
import subprocess
import threading

from support.certificates import Authority
from support.ports import address
from support.stalled import FILLER, Http2Uploader, Sender, connect, http2_requests, peak_mib, small_socket, step_all
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.server import Balancer

CONNECTIONS = 1000
MEMORY_MAX_MIB = 512
REPLICA_MAX = 256
STALLED_MAX = 1024
SEGMENT_SIZE = 1460
# Each core has its own receive buffers, so the number of cores must not depend on the machine.
CORES = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
CA = Authority()
TLS = [*CA.issue("server").server_options(), "--tls-port", "0"]
BODY = os.urandom(1 << 20)
ENDLESS = b"Content-Length: 1000000000000\r\n\r\n"
UNFINISHED = b"POST / HTTP/1.1\r\nHost: patient\r\n" + ENDLESS + b"start"

# Each kind has its ALPN protocol, and a function that turns a connection into a stalling client.
KINDS = {
    "HTTP/1 uploads": ("http/1.1", lambda to: Sender(to, b"POST / HTTP/1.1\r\nHost: deaf\r\n" + ENDLESS, FILLER)),
    "HTTP/1 unfinished uploads": ("http/1.1", lambda to: Sender(to, UNFINISHED)),
    "HTTP/1 downloads": ("http/1.1", lambda to: Sender(to, b"GET / HTTP/1.1\r\nHost: endless\r\n\r\n")),
    "HTTP/2 uploads": ("h2", lambda to: Http2Uploader(to, 1, b"deaf")),
    "HTTP/2 downloads": ("h2", lambda to: Sender(to, http2_requests(1, False, b"endless"))),
    "HTTP/2 uploads on 128 streams": ("h2", lambda to: Http2Uploader(to, 128, b"deaf")),
    "HTTP/2 unfinished uploads on 128 streams": ("h2", lambda to: Sender(to, http2_requests(128, True, b"patient"))),
    "HTTP/2 downloads on 128 streams": ("h2", lambda to: Sender(to, http2_requests(128, False, b"endless"))),
}


class Site(http.server.BaseHTTPRequestHandler):
    """The application. For a visitor, a GET returns as many bytes as its path says, and a POST its own body.

    The host "endless" sends a response without an end, "patient" reads a whole upload, and "deaf" reads none of it.
    """

    protocol_version = "HTTP/1.1"
    wbufsize = 1 << 16

    def do_GET(self):
        if self.headers["Host"] == "endless":
            self.connection.sendall(b"HTTP/1.1 200 OK\r\n" + ENDLESS)
            while True:
                self.connection.sendall(BODY)
        self.reply(BODY[: int(self.path[1:])])

    def do_POST(self):
        if self.headers["Host"] == "deaf":
            self.server.has_ended.wait()
            self.close_connection = True
        elif self.headers["Host"] == "patient":
            while self.rfile.read1():
                pass
        else:
            self.reply(self.rfile.read(int(self.headers["Content-Length"])))

    def reply(self, body):
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Replica(http.server.ThreadingHTTPServer):
    request_queue_size = 4096

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Site, bind_and_activate=False)
        self.socket.close()
        self.socket = small_socket(SEGMENT_SIZE)
        self.server_bind()
        self.server_activate()
        self.has_ended = threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def handle_error(self, request, client_address):
        """Ignores the resets with which the balancer cancels requests."""

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Scene(contextlib.ExitStack):
    """A balancer under the memory limit, with its replica and stalling clients."""

    def __init__(self, *options):
        super().__init__()
        self.options, self.clients = options, []
        self.context = CA.context()
        self.replica = self.enter_context(Replica())

    def __enter__(self):
        options = [
            "--replicas",
            "1",
            "--cores",
            CORES,
            "--drain-timeout",
            "1s",
            *TLS,
            *self.options,
        ]
        options += ["--replica-address", f"127.0.0.1:{self.replica.server_port}"]
        limit = ["prlimit", f"--data={MEMORY_MAX_MIB << 20}"]
        self.balancer = self.enter_context(Balancer(*options, under=limit))
        self.callback(self.disconnect)
        self.balancer.settled(1)
        return self

    def add(self, kind, is_tls):
        protocol, create = KINDS[kind]
        self.context.set_alpn_protocols([protocol])
        at = address(self.balancer.keys["tls" if is_tls else "http"])
        self.clients.append(create(connect(at, self.context if is_tls else None, SEGMENT_SIZE)))
        self.clients[-1].step()

    def run_until_stalled(self, in_flight=0, full=False):
        """Lets the clients send until this many requests are in flight and the balancer's buffers have stopped growing.

        With `full`, they continue until all are blocked, which can take longer than the balancer's timeouts.
        """
        until(lambda: self.balancer.metric("balancer_in_flight") >= in_flight, "the stalled requests are in flight")
        quiet_rounds = most = 0
        while quiet_rounds < 3:
            has_sent = step_all(self.clients)
            assert self.balancer.ask("GET", "/0")[0] == 200
            buffered = self.balancer.metric("reactor_buffered_bytes")
            quiet_rounds = 0 if has_sent and (full or buffered > 1.05 * most) else quiet_rounds + 1
            most = max(most, buffered)

    def check_visitors(self):
        secure = f"https://{self.balancer.keys['tls']}"
        for protocol, site in ("--http1.1", self.balancer.site), ("--http1.1", secure), ("--http2", secure):
            curl = ["curl", "-sSf", "--cacert", CA.cert, protocol, "-H", "Expect:", "--data-binary", "@-", site]
            assert subprocess.check_output(curl, input=BODY, timeout=2 * WAIT_SECONDS_MAX) == BODY, (protocol, site)

    def disconnect(self):
        for client in self.clients:
            client.connection.close()
        # The balancer cannot notice that a client has gone while the client's upload is unread.
        self.replica.has_ended.set()

    def resets(self):
        return int(self.balancer.metric("reactor_buffer_resets_total"))


def pytest_generate_tests(metafunc):
    if "variants" in metafunc.fixturenames:
        # TLS handshakes take most of the time, so only one connection in eight uses TLS.
        runs = {"all kinds": [(kind, is_tls) for kind in KINDS for is_tls in [True] + 7 * [False]]}
        if metafunc.config.getoption("--full"):
            runs |= {kind: [(kind, False)] for kind in KINDS} | {f"{kind}, TLS": [(kind, True)] for kind in KINDS}
        metafunc.parametrize("variants", runs.values(), ids=runs)


def test_stalled_clients_are_slowed_down_and_leave_room_for_visitors(variants, full):
    kinds = {kind for kind, _ in variants}
    with Scene() as scene:
        for number in range(CONNECTIONS):
            scene.add(*variants[number % len(variants)])
        scene.run_until_stalled(in_flight=CONNECTIONS, full=full)
        buffered = int(scene.balancer.metric("reactor_buffered_bytes"))
        scene.check_visitors()
        peak, resets = peak_mib(scene.balancer.process), scene.resets()
        print(f"peak {peak} MiB, {buffered >> 20} MiB buffered, {resets} clients reset")
        assert peak < MEMORY_MAX_MIB
        assert buffered > 0 or kinds == {"HTTP/1 unfinished uploads"}
        assert resets == 0 or all("HTTP/2" in kind for kind in kinds)
        assert scene.balancer.metric("balancer_upstreams") <= REPLICA_MAX + STALLED_MAX
        scene.disconnect()
        # The request for the metrics may itself be counted.
        until(lambda: scene.balancer.metric("reactor_buffered_bytes") < 1024, "the budget is free again")


def test_stalled_uploads_count_towards_an_explicit_limit():
    with Scene("--replica-max", "2", "--queue-timeout", "2s") as scene:
        scene.clients = [Sender(connect(scene.balancer.http), UNFINISHED) for _ in range(40)]
        step_all(scene.clients)
        until(lambda: scene.balancer.metric("balancer_in_flight") == 2, "the uploads are in flight")
        assert scene.balancer.ask("GET", "/0")[0] == 503


def test_clients_are_reset_if_slowing_them_down_is_not_enough(full):
    with Scene("--buffer-memory", "16mb") as scene:
        # Each of these clients sends most of a head, and no flow control can shrink that.
        head = b"GET / HTTP/1.1\r\nHost: deaf\r\nLong: " + b"a" * 16_000
        scene.clients = [Sender(connect(scene.balancer.http), head) for _ in range(1500)]
        scene.run_until_stalled(full=full)
        until(lambda: scene.resets() > 0, "clients are reset")
        scene.check_visitors()


def test_pipelined_requests_wait_until_the_client_reads():
    count, size = 1000, 8000
    with Scene() as scene, connect(scene.balancer.http) as client:
        client.sendall(b"GET /%d HTTP/1.1\r\nHost: a\r\n\r\n" % size * count)
        client.shutdown(socket.SHUT_WR)

        def is_waiting():
            before = scene.balancer.metric("balancer_requests_total")
            is_idle = scene.balancer.metric("balancer_in_flight") == 0
            return before > 0 and is_idle and scene.balancer.metric("balancer_requests_total") == before

        until(is_waiting, "the balancer stops reading requests")
        assert scene.balancer.metric("balancer_requests_total") < count / 2
        assert client.makefile("rb").read().count(BODY[:size]) == count
