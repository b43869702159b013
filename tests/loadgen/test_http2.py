"""Tests loadgen's HTTP/2 against the balancer and nginx. Its request count must match the server's own count."""

import gzip
import json
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from balancer.server import Balancer
from support.certificates import Authority
from support.ports import claim
from support.programs import LOADGEN
from support.timeouts import WAIT_SECONDS_MAX
from support.web_servers import start_server

from loadgen.test_requests import Server

AUTHORITY = Authority()
# nginx allows fewer streams than the tests open, and sends GOAWAY after 100 requests.
NGINX = """
daemon off;
pid nginx.pid;
error_log stderr;
events {}
http {
    access_log access.log;
    client_body_temp_path body;
    http2_max_concurrent_streams 4;
    keepalive_requests 100;
    server {
        listen 127.0.0.1:PORT http2;
        root .;
        gzip_static on;
        location = /old { return 302 /page; }
        location = /slow { limit_rate 1k; }
    }
}
"""


def measure(url, *options):
    command = [LOADGEN, "run", url, "--http2", "--json", "--timeout", "30s", *map(str, options)]
    return json.loads(subprocess.check_output(command, timeout=WAIT_SECONDS_MAX))


class Nginx:
    def __init__(self, folder):
        folder.chmod(0o755)
        port = claim()
        (folder / "nginx.conf").write_text(NGINX.replace("PORT", str(port)))
        (folder / "page").write_text("x" * 100_000 + "plain")
        (folder / "page.gz").write_bytes(gzip.compress(b"packed"))
        (folder / "damaged.gz").write_bytes(gzip.compress(b"packed")[:-3])
        (folder / "slow").write_text("x" * 1500)
        self.folder, self.url = folder, f"http://127.0.0.1:{port}"
        self.process = start_server(["nginx", "-p", ".", "-c", "nginx.conf"], port, cwd=folder)

    def answered(self):
        self.process.terminate()
        self.process.wait(WAIT_SECONDS_MAX)
        return (self.folder / "access.log").read_text().count(' HTTP/2.0" ')


@pytest.fixture
def nginx():
    # nginx's workers cannot reach `tmp_path`.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        yield Nginx(Path(name))


def test_the_count_agrees_with_the_balancer_with_and_without_tls():
    with Balancer(*AUTHORITY.issue("server").server_options(), "--tls-port", "0", "--replicas", "1") as balancer:
        balancer.settled(1)
        for site, options in [
            (f"https://{balancer.keys['tls']}", AUTHORITY.trust_options()),
            (balancer.site, ["--body", "x" * 1000, "--method", "GET"]),
        ]:
            before = balancer.metric("balancer_http2_requests_total")
            report = measure(f"{site}/home", "-c", 2, "-P", 16, "-n", 500, "--expect-body", "Hello", *options)
            assert (report["requests"], report["errors"]) == (500, {}), report
            assert balancer.metric("balancer_http2_requests_total") - before == 500


def test_requests_that_a_goaway_leaves_unprocessed_are_sent_again(nginx):
    report = measure(f"{nginx.url}/old", "-c", 2, "-P", 10, "-n", 300, "-L", "--expect-body", "plain")
    assert (report["requests"], report["redirects"], report["errors"]) == (300, 300, {}), report
    assert nginx.answered() == 600


def test_a_slow_stream_does_not_hold_up_the_others(nginx, tmp_path):
    (tmp_path / "urls").write_text("/slow\n30 /missing\n")
    report = measure(nginx.url, "--urls", tmp_path / "urls", "-c", 1, "-P", 4, "-n", 60)
    assert report["statuses"]["200"] == report["requests"] > 0, report
    assert report["errors"] == {"wrong_status": 60 - report["requests"]}, report
    log = (nginx.folder / "access.log").read_text().splitlines()
    assert "/slow" in log[-1], log


def test_compressed_bodies_are_checked(nginx):
    assert measure(f"{nginx.url}/page", "-c", 1, "-n", 3, "--compressed", "--expect-body", "packed")["errors"] == {}
    assert measure(f"{nginx.url}/damaged", "-c", 1, "-n", 3, "--compressed")["errors"] == {"wrong_value": 3}


def test_a_server_without_http2_is_reported():
    with Server() as server:
        server.requests, server.responses = [], []
        command = [LOADGEN, "run", server.url, "--http2", "-c", "1", "-n", "1"]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert "does not seem to speak HTTP/2" in done.stdout + done.stderr, done


def test_a_failed_grpc_call_is_an_error(tmp_path):
    def answer(request, context):
        if request != b"early":
            yield b"reply"
        if request != b"works":
            context.abort(grpc.StatusCode.UNAVAILABLE, "busy")

    methods = {"Call": grpc.unary_stream_rpc_method_handler(answer)}
    server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("Test", methods)])
    url = f"http://127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}/Test/Call"
    options = ["-c", 1, "-n", 3, "--method", "POST", "-H", "Content-Type: application/grpc", "-H", "TE: trailers"]
    failed = ({"refused": 3}, "gRPC status 14: busy")
    server.start()
    try:
        for message, expected in (b"works", ({}, None)), (b"early", failed), (b"late", failed):
            (tmp_path / "body").write_bytes(len(message).to_bytes(5, "big") + message)
            report = measure(url, *options, "--body", f"@{tmp_path}/body")
            assert (report["errors"], report["first_refusal"]) == expected
    finally:
        server.stop(None).wait()
