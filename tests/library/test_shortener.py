"""Runs the library's example `shortener` as a real process, with a real webhook."""

import contextlib
import http.server
import json
import queue
import socket
import subprocess
import threading

import requests
from support.ports import claim
from support.processes import Process, stop
from support.programs import EXAMPLES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

SHORTENER = EXAMPLES / "shortener"
LINK = {"url": "https://example.com/ä b", "password": "secret"}


@contextlib.contextmanager
def shortener(directory, *webhook):
    address = f"127.0.0.1:{claim()}"
    with Process([SHORTENER, directory, address, *webhook]) as process:
        until(lambda: "runs on" in process.logged(), "the program to start")
        yield process, f"http://{address}"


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
    return requests.request(method, url, allow_redirects=False, timeout=WAIT_SECONDS_MAX, **options)


def test_link_is_announced_survives_a_kill_and_needs_its_password(tmp_path):
    with webhook() as (hook, calls):
        with shortener(tmp_path, hook) as (_, base):
            created = send("POST", f"{base}/links", json=LINK)
            assert created.status_code == 201, created.text
            assert calls.get(timeout=WAIT_SECONDS_MAX) == created.json()
        with shortener(tmp_path) as (process, base):
            link = base + created.headers["Location"]
            assert send("GET", link).headers["Location"] == "https://example.com/%C3%A4%20b"
            assert send("DELETE", link, headers={"Password": "wrong"}).status_code == 403
            assert send("DELETE", link, headers={"Password": "secret"}).status_code == 204
            assert send("GET", link).status_code == 404
            stop(process)


def test_failed_webhook_is_logged_and_does_not_fail_the_request(tmp_path):
    with shortener(tmp_path, f"http://127.0.0.1:{claim()}") as (process, base):
        assert send("POST", f"{base}/links", json=LINK).status_code == 201
        stop(process)
        assert "the webhook has failed" in process.logged()


def test_pipelined_requests_are_answered_after_a_half_close(tmp_path):
    body = json.dumps(LINK)
    slow = f"POST /links HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    with (
        shortener(tmp_path) as (_, base),
        socket.create_connection(base.removeprefix("http://").split(":"), timeout=WAIT_SECONDS_MAX) as client,
    ):
        client.sendall((slow + "".join(f"GET /{n} HTTP/1.1\r\nHost: localhost\r\n\r\n" for n in range(500))).encode())
        client.shutdown(socket.SHUT_WR)
        assert client.makefile().read().count("HTTP/1.1 404") == 500


def test_invalid_address_is_named(tmp_path):
    ended = subprocess.run(
        [SHORTENER, tmp_path, "8080"], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False
    )
    assert ended.returncode == 3 and "cannot listen at `8080`" in ended.stderr, ended
