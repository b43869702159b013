"""Compares the requests that loadgen sends with those of curl, on a server that records them."""

import contextlib
import json
import pathlib
import socket
import socketserver
import subprocess
import tempfile
import threading

import pytest
from support.processes import Process
from support.programs import LOADGEN
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

pytestmark = pytest.mark.quick

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
# loadgen does not send the headers that curl adds by default, so this command turns them off.
CURL = ["curl", "-q", "-sS", "--globoff", "--noproxy", "*", "-H", "User-Agent:", "-H", "Accept:", "-H", "Content-Type:"]
CURL_OPTIONS = {"--method": "-X", "--body": "--data-binary"}


class Recorder(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(ConnectionError):
            while request := self.read_until(b"\r\n\r\n"):
                headers = dict(line.lower().split(b":", 1) for line in request.splitlines()[1:-1])
                if b"transfer-encoding" in headers:
                    request += self.read_until(b"0\r\n\r\n")
                request += self.rfile.read(int(headers.get(b"content-length", 0)))
                self.server.requests.append(request)
                self.wfile.write(self.server.responses.pop(0) if self.server.responses else OK)

    def read_until(self, end):
        data = b""
        while not data.endswith(end) and (line := self.rfile.readline()):
            data += line
        return data


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, host="127.0.0.1"):
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, 0), Recorder)
        self.port = self.server_address[1]
        self.host = f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"
        self.url = f"http://{self.host}"
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *exception):
        self.shutdown()
        self.server_close()

    def record(self, command, responses=()):
        """Runs a client and records its requests. The first requests get `responses`, and later ones get status 200."""
        self.requests, self.responses = [], list(responses)
        return subprocess.run(command, check=False, capture_output=True, encoding="utf-8", timeout=WAIT_SECONDS_MAX)

    def loadgen(self, url, *options, responses=(), count=1):
        """Runs loadgen, checks that it reports no errors, and returns the requests that it sent."""
        done = self.record([LOADGEN, "run", url, "-c", "1", "-n", str(count), "--json", *options], responses)
        assert done.returncode == 0 and json.loads(done.stdout)["errors"] == {}, (url, options, done)
        return self.requests

    def compare(self, url, *options, responses=(), curl_url=None, curl_options=()):
        translated = [CURL_OPTIONS.get(word, word) for word in options]
        done = self.record([*CURL, curl_url or url, *translated, *curl_options], responses)
        assert done.returncode == 0, done
        expected = self.requests
        sent = self.loadgen(url, *options, responses=responses)
        assert sent == expected, f"{url} {options}: loadgen sent {sent}, curl {expected}"


def redirect(status, location):
    return f"HTTP/1.1 {status} Moved\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n".encode()


def targets(requests):
    return [request.split()[1].decode() for request in requests]


def test_urls_are_sent_as_curl_sends_them():
    with Server() as server:
        for path in ["", "?a=b", "/a%20b%2f?c=%C3%A9+d", "/a/./b/../c?d=../e#top", "//a//b", "/100%", "/a;b=c,d:@[1]"]:
            server.compare(server.url + path)
        # curl refuses spaces in a URL and does not percent-encode queries. loadgen encodes both, as browsers do, so
        # curl is given the encoded URL.
        server.compare(
            f"{server.url}/größe 1?q=日 本", curl_url=f"{server.url}/gr%C3%B6%C3%9Fe%201?q=%E6%97%A5%20%E6%9C%AC"
        )
        for login in ["me", "me:p%40ss", ":token"]:
            server.compare(f"HTTP://{login}@{server.host}/")
        server.compare(f"http://me:secret@{server.host}/", "-H", "Authorization: Bearer own")


def test_an_ipv6_address_keeps_its_brackets():
    try:
        server = Server("::1")
    except OSError:
        pytest.skip("needs an IPv6 loopback address")
    with server:
        server.compare(f"{server.url}/a", "-L", responses=[redirect(302, f"{server.url}/b")])


def test_headers_and_bodies_are_sent_as_curl_sends_them():
    with Server() as server, tempfile.NamedTemporaryFile() as binary:
        binary.write(b"\xff\xfe{key}\r\n" + bytes(range(256)))
        binary.flush()
        for options in [
            ["-H", "Host: shop.test", "-H", "A: 1", "-H", "A:2", "-H", "Empty;", "-H", "Expect:"],
            ["--body", ""],
            ["--body", "größe", "--method", "PUT"],
            ["--body", "abc", "-H", "Content-Length: 3"],
            ["--body", "a" * 20, "-H", "Transfer-Encoding: chunked"],
            ["--body", f"@{binary.name}"],
        ]:
            server.compare(server.url, *options)
        # Like browsers, loadgen sends `Content-Length: 0` with an empty POST or PUT. curl does so only if it is given
        # an empty body.
        for method in ["POST", "PUT"]:
            server.compare(server.url, "--method", method, curl_options=["--data-binary", ""])


def test_redirects_are_followed_as_curl_follows_them():
    with Server() as server:
        for location in ["g", "../g/./h", "?y", "/in?next=http://h/", f"//{server.host}/x#y", f"HTTP://{server.host}"]:
            server.compare(f"{server.url}/b/c/d?q", "-L", responses=[redirect(302, location), redirect(301, "z")])
        for status in [301, 302, 303, 307, 308]:
            server.compare(server.url, "-L", "--body", "abc", responses=[redirect(status, "/next")])
        for host in ["shop.test", f"shop.test:{server.port}", server.host]:
            moved = [redirect(301, f"http://{host}/a/"), redirect(302, "b")]
            route = ["--connect-to", f"::{server.host}"]
            server.compare(server.url, "-L", "-H", "Host: shop.test", responses=moved, curl_options=route)


def test_a_redirect_that_is_not_followed_is_explained():
    with Server() as server:
        for responses, reason in [
            ([redirect(301, f"https://{server.host}/")], f"another server, https://{server.host}"),
            ([redirect(302, "/")] * 21, "more than 20 times"),
        ]:
            done = server.record([LOADGEN, "run", server.url, "-c", "1", "-n", "1", "-L"], responses)
            assert reason in done.stdout and len(server.requests) == len(responses), done


def test_large_response_heads_are_read():
    with Server() as server:
        for count, size in [(300, 10), (3000, 1), (8, 4000), (60, 4000)]:
            cookies = (b"\r\nSet-Cookie: a=" + b"x" * size) * count + b"\r\n\r\n"
            responses = [response.replace(b"\r\n\r\n", cookies) for response in [redirect(302, "/b"), OK]]
            assert targets(server.loadgen(server.url, "-L", responses=responses, count=2)) == ["/", "/b", "/"]


def test_text_files_are_read_in_every_common_encoding():
    with Server() as server, tempfile.TemporaryDirectory() as folder:
        urls, bodies, scenario = (pathlib.Path(folder, name) for name in ["urls", "bodies", "scenario.toml"])
        texts = {
            urls: "# the shop\n0 /never\nhttp://shop.test/é/{key}\n",
            bodies: "ä\nb\n",
            scenario: f'question = "?"\ntarget = "{server.url}"\nexpect = [""]\n[load]\nconnections = 1\nrequests = 2\n'
            f'keys = 1\nkey-size = 2\nurls = "{urls}"\nbody-file = "{bodies}"\nheader = ["Host: shop.test", "A: 1"]\n',
        }
        head = "POST /%C3%A9/k0 HTTP/1.1\r\nHost: shop.test\r\nA: 1\r\nContent-Length: "
        expected = [f"{head}2\r\n\r\nä".encode(), f"{head}1\r\n\r\nb".encode()]
        for encoding, line_end in [("utf-8", "\r"), ("utf-8-sig", "\n"), ("utf-16", "\r\n")]:
            for path, text in texts.items():
                path.write_bytes(text.replace("\n", line_end).encode(encoding))
            done = server.record([LOADGEN, "scenario", str(scenario)])
            assert server.requests == expected, (encoding, server.requests, done)


def test_a_trial_without_measured_requests_does_not_meet_the_objective():
    with Server() as server:
        server.requests, server.responses = [], []
        command = [LOADGEN, "saturate", server.url, "-c", "1", "--start", "100", "--warm-up", "100s"]
        with Process(command, stdout=subprocess.PIPE, text=True) as process:
            until(lambda: len(server.requests) > 3, "the warm-up has begun")
            process.terminate()
            table, _ = process.communicate(timeout=WAIT_SECONDS_MAX)
        assert "100/s, Unsure" in table, table


def test_the_report_states_the_size_of_a_binary_request(tmp_path):
    (tmp_path / "upload").write_bytes(bytes(range(256)))
    with Server() as server:
        done = server.record([LOADGEN, "run", server.url, "-c", "1", "-n", "1", "--body", f"@{tmp_path}/upload"])
        assert f"({len(server.requests[0])} bytes)" in done.stdout, done


def test_saturate_stops_if_no_request_can_succeed():
    with Server() as server:
        options = ["-c", "2", "-d", "200ms", "-w", "0s", "--start", "20", "--expect-status", "201", "--json"]
        done = server.record([LOADGEN, "saturate", server.url, *options])
        assert done.returncode == 9 and "no request succeeded (wrong_status)" in done.stderr, done
        assert len(json.loads(done.stdout)["points"]) < 5, done
