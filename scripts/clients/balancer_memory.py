"""Tests that the balancer keeps serving visitors within 512 MiB while 1,000 connections stall.

Usage: balancer_memory.py PATH-OF-BALANCER [--full]

By default, the kinds of stalled connections are mixed in two runs. With --full, each kind also gets runs of its own,
with and without TLS. Each run prints the balancer's peak resident memory.
"""

import contextlib
import http.server
import os
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from _balancer import Balancer, until
from _certificates import Authority
from _server import address, run
from _stalled import FILLER, Http2Uploader, Replica, Sender, connect, http2_requests, peak_mib, step_all

CONNECTIONS = 1000
MEMORY_MAX_MIB = 512
# With the default of --replica-max, this many replicas can take a request from every connection.
REPLICAS = 4
# Each core has its own receive buffers, so the number of cores must not depend on the machine.
CORES = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
CA = Authority()
TLS = [*CA.issue("server").server_options(), "--tls-port", "0"]
CLIENT_TLS = CA.context()
BODY = os.urandom(1 << 20)
ENDLESS = b"Content-Length: 1000000000000\r\n\r\n"

# Each kind has its ALPN protocol, and a function that turns a connection into a stalling client.
KINDS = {
    "HTTP/1 uploads": ("http/1.1", lambda to: Sender(to, b"POST / HTTP/1.1\r\nHost: deaf\r\n" + ENDLESS, FILLER)),
    "HTTP/1 downloads": ("http/1.1", lambda to: Sender(to, b"GET / HTTP/1.1\r\nHost: endless\r\n\r\n")),
    "HTTP/2 uploads": ("h2", lambda to: Http2Uploader(to, 1, b"deaf")),
    "HTTP/2 downloads": ("h2", lambda to: Sender(to, http2_requests(1, False, b"endless"))),
    "HTTP/2 uploads on 128 streams": ("h2", lambda to: Http2Uploader(to, 128, b"deaf")),
    "HTTP/2 downloads on 128 streams": ("h2", lambda to: Sender(to, http2_requests(128, False, b"endless"))),
}


class Site(http.server.BaseHTTPRequestHandler):
    """The application of the other visitors. A GET returns as many bytes as its path says, and a POST its own body."""

    protocol_version = "HTTP/1.1"
    wbufsize = 1 << 16

    def do_GET(self):
        self.reply(BODY[: int(self.path[1:])])

    def do_POST(self):
        self.reply(self.rfile.read(int(self.headers["Content-Length"])))

    def reply(self, body):
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class SiteServer(http.server.ThreadingHTTPServer):
    request_queue_size = 1024

    def handle_error(self, request, client_address):
        """Ignores the resets with which the balancer cancels requests."""


SITE = SiteServer(("127.0.0.1", 0), Site)
threading.Thread(target=SITE.serve_forever, daemon=True).start()


class Scene(contextlib.ExitStack):
    """A balancer under the memory limit, with stalling replicas and clients."""

    def __init__(self, *options):
        super().__init__()
        self.options, self.clients = options, []
        self.deaf = [Replica() for _ in range(REPLICAS)]
        self.endless = [Replica(b"HTTP/1.1 200 OK\r\n" + ENDLESS, FILLER * 4) for _ in range(REPLICAS)]

    def __enter__(self):
        folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        text = (
            f'state-directory = "state"\n[app.site]\nreplicas = 1\nreplica-address = "127.0.0.1:{SITE.server_port}"\n'
        )
        for name, replicas in ("deaf", self.deaf), ("endless", self.endless):
            addresses = [replica.address for replica in replicas]
            text += f'[app.{name}]\nhost = "{name}"\nreplicas = {REPLICAS}\nreplica-address = {addresses}\n'
        (folder / "balancer.toml").write_text(text)
        options = ["--config", "balancer.toml", "--cores", CORES, "--drain-timeout", "1s", *TLS, *self.options]
        limit = ["prlimit", f"--data={MEMORY_MAX_MIB << 20}"]
        self.balancer = self.enter_context(Balancer(*options, folder=folder, under=limit))
        self.callback(self.disconnect)
        until(lambda: self.balancer.metric("balancer_replicas_healthy") == 2 * REPLICAS + 1, "healthy replicas")
        return self

    def add(self, kind, is_tls):
        protocol, create = KINDS[kind]
        CLIENT_TLS.set_alpn_protocols([protocol])
        at = address(self.balancer.keys["tls" if is_tls else "http"])
        self.clients.append(create(connect(at, CLIENT_TLS if is_tls else None)))
        self.clients[-1].step()

    def run_until_stalled(self):
        quiet_rounds = 0
        while quiet_rounds < 3:
            quiet_rounds = 0 if step_all([*self.clients, *self.deaf, *self.endless]) else quiet_rounds + 1
            assert self.balancer.ask("GET", "/0")[0] == 200

    def check_visitors(self):
        secure = f"https://{self.balancer.keys['tls']}"
        for protocol, site in ("--http1.1", self.balancer.site), ("--http1.1", secure), ("--http2", secure):
            curl = ["curl", "-sSf", "--cacert", CA.cert, protocol, "-H", "Expect:", "--data-binary", "@-", site]
            assert subprocess.check_output(curl, input=BODY, timeout=120) == BODY, (protocol, site)

    def disconnect(self):
        for client in self.clients:
            client.connection.close()
        for replica in *self.deaf, *self.endless:
            replica.close()

    def resets(self):
        return int(self.balancer.metric("reactor_buffer_resets_total"))


def check_stalls(name, variants):
    """Stalls connections of the given kinds, each with or without TLS. Returns how many the balancer has reset."""
    with Scene() as scene:
        for number in range(CONNECTIONS):
            scene.add(*variants[number % len(variants)])
        scene.run_until_stalled()
        buffered = int(scene.balancer.metric("reactor_buffered_bytes")) >> 20
        scene.check_visitors()
        peak, resets = peak_mib(scene.balancer.process), scene.resets()
        print(f"    {name}: peak {peak} MiB, {buffered} MiB buffered, {resets} clients reset", flush=True)
        assert buffered > 0 and peak < MEMORY_MAX_MIB
        scene.disconnect()
        # The request for the metrics may itself be counted.
        until(lambda: scene.balancer.metric("reactor_buffered_bytes") < 1024, "the budget is free again")
        return resets


def test_stalled_http1_clients_are_slowed_down_but_not_reset():
    variants = [(kind, is_tls) for kind in KINDS if "HTTP/1" in kind for is_tls in (False, True)]
    assert check_stalls("HTTP/1", variants) == 0


def test_stalled_http2_clients_leave_room_for_visitors():
    check_stalls("HTTP/2", [(kind, is_tls) for kind in KINDS if "HTTP/2" in kind for is_tls in (False, True)])


def test_clients_are_reset_if_slowing_them_down_is_not_enough():
    with Scene("--buffer-memory", "16mb") as scene:
        # Each of these clients sends most of a head, and no flow control can shrink that.
        head = b"GET / HTTP/1.1\r\nHost: deaf\r\nLong: " + b"a" * 16_000
        scene.clients = [Sender(connect(scene.balancer.http), head) for _ in range(1500)]
        scene.run_until_stalled()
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


if "--full" in sys.argv:

    def test_each_kind_alone():
        for kind in KINDS:
            for is_tls in False, True:
                check_stalls(f"{kind}, TLS" if is_tls else kind, [(kind, is_tls)])


if __name__ == "__main__":
    run(sys.modules[__name__])
