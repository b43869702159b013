"""A balancer with routes in front of a server that describes each request, and a client that sends paths exactly as they are written."""

import contextlib
import hashlib
import http.client
import http.server
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import threading
import urllib.parse

from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.server import Balancer


def text_of(size):
    """Returns compressible bytes in which every position has its own content."""
    return b"".join(b"line %d of the text\n" % number for number in range(size // 19 + 1))[:size]


class Echo(http.server.BaseHTTPRequestHandler):
    """Answers with the request as JSON. A query with `size` selects a text instead, and its other parameters become headers."""

    protocol_version = "HTTP/1.1"

    def answer(self):
        self.server.begun.append(self.path)
        body = (
            b"".join(self.chunks())
            if self.headers["Transfer-Encoding"]
            else self.rfile.read(int(self.headers["Content-Length"] or 0))
        )
        query = dict(urllib.parse.parse_qsl(self.path.partition("?")[2]))
        if self.path == "/stream":
            return self.stream()
        if "size" in query:
            return self.send(int(query.pop("status", 200)), text_of(int(query.pop("size"))), query)
        headers = {name.lower(): ", ".join(self.headers.get_all(name)) for name in self.headers}
        seen = {"method": self.command, "target": self.path, "headers": headers, "port": self.server.server_port}
        return self.send(200, json.dumps({**seen, "digest": hashlib.sha256(body).hexdigest()}).encode(), {})

    do_GET = do_HEAD = do_POST = do_PUT = answer

    def chunks(self):
        while size := int(self.rfile.readline(), 16):
            yield self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()

    def send(self, status, body, headers):
        self.send_response(status)
        for name, value in {"Content-Type": "text/plain", "Content-Length": len(body), **headers}.items():
            self.send_header(name, value)
        self.close_connection = "Content-Length" in headers
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" or status == 304 else body)

    def stream(self):
        self.wfile.write(
            b"HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n"
        )
        self.server.may_finish.wait(WAIT_SECONDS_MAX)
        self.wfile.write(b"4\r\nlast\r\n0\r\n\r\n")

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def origin(handler=Echo):
    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 1024

        def handle_error(self, *_):
            pass

    with Server(("127.0.0.1", 0), handler) as server:
        server.begun, server.may_finish = [], threading.Event()
        server.address = f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield server
        finally:
            server.may_finish.set()
            server.shutdown()


def fetch(address, path, headers=None, method="GET", body=None, source="127.0.0.1"):
    """Returns the response, with its bytes in the attribute `body`."""
    connection = http.client.HTTPConnection(*address, timeout=WAIT_SECONDS_MAX, source_address=(source, 0))
    with contextlib.closing(connection):
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        response.body = response.read()
        return response


class Routed:
    """In a configuration, `REPLICA` stands for the line that makes the echo server an application's replica."""

    def __init__(self, folder, replica):
        self.folder, self.replica = pathlib.Path(folder), replica

    def configure(self, config):
        config = config.replace("REPLICA", f'replica-address = "{self.replica.address}"')
        self.write("balancer.toml", f'state-directory = "state"\n{config}')

    def write(self, name, content):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return path

    def run(self, *words, status=0):
        command = [BALANCER, *words, "--config", "balancer.toml"]
        done = subprocess.run(
            command, cwd=self.folder, text=True, capture_output=True, timeout=WAIT_SECONDS_MAX, check=False
        )
        assert done.returncode == status, done
        return done.stdout + done.stderr

    def get(self, path, headers=None, **options):
        return fetch(self.balancer.http, path, headers, **options)

    def get_cached(self, path, headers=None):
        """Repeats a request until the file cache answers it."""
        hits = lambda: self.balancer.metric("balancer_file_cache_hits_total")
        before = hits()
        return until(lambda: (response := self.get(path, headers)) and hits() > before and response, "a cache hit")

    def replace(self, name, content, is_in_place):
        """Changes a file, but not its modification time."""
        path = self.folder / name
        old = path.stat()
        new = self.write(name if is_in_place else "replacement", content)
        os.utime(new, ns=(old.st_atime_ns, old.st_mtime_ns))
        new.replace(path)

    def seen(self, path, headers=None, **options):
        """Returns the request as the replica has seen it."""
        response = self.get(path, headers, **options)
        assert response.status == 200, response.body
        return json.loads(response.body)

    def connect(self):
        return socket.create_connection(self.balancer.http, WAIT_SECONDS_MAX)

    def curl(self, path, *options):
        command = ["curl", "--silent", "--show-error", "--fail", *options, self.balancer.site + path]
        return subprocess.run(command, stdout=subprocess.PIPE, timeout=WAIT_SECONDS_MAX, check=True).stdout


@contextlib.contextmanager
def configured(config):
    with tempfile.TemporaryDirectory() as folder, origin() as replica:
        site = Routed(folder, replica)
        site.configure(config)
        yield site


@contextlib.contextmanager
def serving(config, *options):
    with (
        configured(config) as site,
        Balancer("--config", "balancer.toml", *options, folder=site.folder) as site.balancer,
    ):
        yield site
