"""Runs balancers from configuration files, and provides lines for these files."""

import contextlib
import http.server
import json
import pathlib
import tempfile
import threading

import requests
from support.timeouts import WAIT_SECONDS_MAX

from balancer.server import Balancer, demo_replicas

TOKENS = 'auth-file = "tokens"\n'
READERS = TOKENS + 'read-token-file = "readers"\n'
SHOP = demo_replicas() + "[app.shop]\n"


@contextlib.contextmanager
def configured(text, *options, files=None, **settings):
    """Runs a balancer in a temporary directory, which has `text` as balancer.toml and the texts in `files`."""
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        for file, content in {"balancer.toml": text, **(files or {})}.items():
            (folder / file).write_text(content)
        options = ["--config", "balancer.toml", "--state-directory", "state", *options]
        with Balancer(*options, folder=folder, **settings) as balancer:
            yield balancer


def with_tokens(text):
    """Runs a balancer that logs changes, and whose directory has the files that TOKENS and READERS name."""
    files = {"tokens": "ann:sesame\nunnamed\n", "readers": "reader\n"}
    return configured("replicas = 1\n" + text, files=files, log_level="info")


class Mirror(http.server.BaseHTTPRequestHandler):
    """Responds with the request's headers."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(dict(self.headers)).encode())

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def mirror():
    """Runs a replica, and yields the line that adds it to a balancer's configuration."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Mirror) as server:
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield f'replica-address = "127.0.0.1:{server.server_port}"\n'
        server.shutdown()


def get(balancer, path="/", **headers):
    return requests.get(balancer.site + path, headers=headers, allow_redirects=False, timeout=WAIT_SECONDS_MAX)


def application(balancer, name):
    return balancer.json("GET", f"/apps/{name}", port=balancer.admin)[1]
