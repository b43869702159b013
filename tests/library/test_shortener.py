"""Runs the library's example `shortener` as a real process, with a real webhook."""

import contextlib
import http.server
import json
import queue
import socket
import subprocess
import tempfile
import threading

import requests
from support.ports import claim
from support.processes import stop
from support.programs import DHT

LINK = {"url": "https://example.com/ä b", "password": "secret"}


@contextlib.contextmanager
def shortener(directory, *webhook):
    address = f"127.0.0.1:{claim()}"
    with subprocess.Popen([DHT, directory, address, *webhook], stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("runs on" in line for line in process.stderr), "the program did not start"
            yield process, f"http://{address}"
        finally:
            process.kill()


@contextlib.contextmanager
def webhook():
    calls = queue.Queue()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            calls.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response_only(204)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://localhost:{server.server_port}/new", calls
        server.shutdown()


def send(method, url, **options):
    return requests.request(method, url, allow_redirects=False, timeout=120, **options)


def test_link_is_announced_survives_a_kill_and_needs_its_password():
    with tempfile.TemporaryDirectory() as directory, webhook() as (hook, calls):
        with shortener(directory, hook) as (_, base):
            created = send("POST", f"{base}/links", json=LINK)
            assert created.status_code == 201, created.text
            assert calls.get(timeout=30) == created.json()
        with shortener(directory) as (process, base):
            link = base + created.headers["Location"]
            assert send("GET", link).headers["Location"] == "https://example.com/%C3%A4%20b"
            assert send("DELETE", link, headers={"Password": "wrong"}).status_code == 403
            assert send("DELETE", link, headers={"Password": "secret"}).status_code == 204
            assert send("GET", link).status_code == 404
            stop(process)


def test_failed_webhook_is_logged_and_does_not_fail_the_request():
    with (
        tempfile.TemporaryDirectory() as directory,
        shortener(directory, f"http://127.0.0.1:{claim()}") as (process, base),
    ):
        assert send("POST", f"{base}/links", json=LINK).status_code == 201
        stop(process)
        assert "a spawned task failed" in process.stderr.read()


def test_pipelined_requests_are_answered_after_a_half_close():
    body = json.dumps(LINK)
    slow = f"POST /links HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    with (
        tempfile.TemporaryDirectory() as directory,
        shortener(directory) as (_, base),
        socket.create_connection(base.removeprefix("http://").split(":"), timeout=60) as client,
    ):
        client.sendall((slow + "".join(f"GET /{n} HTTP/1.1\r\nHost: localhost\r\n\r\n" for n in range(500))).encode())
        client.shutdown(socket.SHUT_WR)
        assert client.makefile().read().count("HTTP/1.1 404") == 500


def test_invalid_address_is_named():
    with tempfile.TemporaryDirectory() as directory:
        ended = subprocess.run([DHT, directory, "8080"], capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 3 and "cannot listen at `8080`" in ended.stderr, ended
