"""Tests that open streams leave room for pages, as in nginx, and that the list of problems names each limit that is reached.

With `--full -s`, the first test opens 10,000 streams, or as many as `ulimit -Hn` allows, and prints the speed of pages.
"""

import contextlib
import re
import resource
import socket
import subprocess

import pytest
from support.ports import claim
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer.manual_replica import proxied
from balancer.routed import fetch
from balancer.server import Balancer

REPLICA = r"""
let open = 0;
const hold = (socket) => {
  open += 1;
  socket.on("error", () => {}).on("end", () => socket.destroy()).on("close", () => (open -= 1)).resume();
};
const types = { "/events": "text/event-stream", "/lines": "application/x-ndjson" };
require("http").createServer((request, response) => {
  if (request.url === "/") return response.end(String(open));
  hold(request.socket);
  if (request.url in types) response.writeHead(200, { "Content-Type": types[request.url] }).write(":\n\n");
}).on("upgrade", (_, socket) => {
  hold(socket);
  socket.write("HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
}).listen(process.argv.at(-1), "127.0.0.1", 4096);
"""
GRPC_REPLICA = """
require("http2").createServer().on("stream", (call) => {
  call.on("error", () => {}).respond({ "content-type": "application/grpc" });
}).listen(process.argv.at(-1), "127.0.0.1");
"""
GRPC_CLIENT = """
let open = 0;
const channels = Array.from({ length: 8 }, () => require("http2").connect(process.argv.at(-1)));
for (let call = 0; call < 400; call++) {
  const headers = { ":method": "POST", ":path": "/chat.Room/Join", "content-type": "application/grpc" };
  channels[call % 8].request(headers).on("response", (head) => {
    if (head[":status"] !== 200 || "grpc-status" in head) process.exit(1);
    if (++open === 400) process.exit(0);
  });
}
"""
NGINX = """
daemon off; worker_processes auto; pid nginx.pid; error_log nginx.log;
events { worker_connections 30000; }
http {
    access_log off;
    map $http_upgrade $upgrade { default upgrade; '' ''; }
    upstream replica { server REPLICA; keepalive 64; }
    server {
        listen 127.0.0.1:PORT backlog=4096;
        location / {
            proxy_pass http://replica;
            proxy_http_version 1.1;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $upgrade;
        }
    }
}
"""
GET = "GET / HTTP/1.1\r\nHost: a\r\n\r\n"
POST = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2000\r\n\r\n"


@pytest.fixture
def descriptors():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@contextlib.contextmanager
def sending(address, request, count):
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            stack.enter_context(socket.create_connection(address, WAIT_SECONDS_MAX)).sendall(request.encode())
        yield


def page_speed(address):
    report = subprocess.check_output(
        ["wrk", "-t1", "-c16", "-d5", "--latency", f"http://127.0.0.1:{address[1]}/"], text=True
    )
    assert "Non-2xx" not in report and "Socket errors" not in report, report
    return ", ".join(" ".join(pair) for pair in re.findall(r"(?m)^\s*(50%|99%|Requests/sec:)\s+(\S+)", report))


@pytest.mark.parametrize("kind", ["websockets", "events", "lines"])
def test_open_streams_leave_room_for_pages(kind, tmp_path, descriptors, full):
    count = min(10_000, descriptors // 2 - 100) if full else 400
    replica, nginx = ("127.0.0.1", claim()), ("127.0.0.1", claim())
    upstream = f"127.0.0.1:{replica[1]}"
    start_server(["node", "-e", REPLICA, str(replica[1])], replica[1])
    (tmp_path / "nginx.conf").write_text(NGINX.replace("REPLICA", upstream).replace("PORT", str(nginx[1])))
    start_server(["nginx", "-p", tmp_path, "-c", "nginx.conf"], nginx[1])
    upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n" if kind == "websockets" else ""
    with Balancer("--replica-address", upstream) as balancer:
        for name, address in [("nginx", nginx), ("balancer", balancer.http)]:
            with sending(address, f"GET /{kind} HTTP/1.1\r\nHost: a\r\n{upgrade}\r\n", count):
                until(lambda: int(fetch(replica, "/").body) == count, f"all streams to pass {name}")
                if full:
                    print(f"\npages behind {name} beside {count} {kind}: {page_speed(address)}")
                assert fetch(address, "/").body == b"%d" % count
            until(lambda: fetch(replica, "/").body == b"0", "the streams to end")


def test_grpc_streams_do_not_use_up_a_replica():
    port = claim()
    start_server(["node", "-e", GRPC_REPLICA, str(port)], port)
    with Balancer("--replica-address", f"127.0.0.1:{port}", "--replica-protocol", "http2") as balancer:
        subprocess.run(["node", "-e", GRPC_CLIENT, balancer.site], check=True, timeout=WAIT_SECONDS_MAX)


def test_unanswered_requests_count_towards_the_default_limit():
    port = claim()
    start_server(["node", "-e", REPLICA, str(port)], port)
    with (
        Balancer("--replica-address", f"127.0.0.1:{port}", "--cores", "1", "--queue-timeout", "2s") as balancer,
        sending(balancer.http, "GET /polls HTTP/1.1\r\nHost: a\r\n\r\n", 300),
    ):
        until(lambda: b"timed out because of --replica-max" in fetch(balancer.admin, "/problems").body, "the problem")
        until(lambda: fetch(("127.0.0.1", port), "/").body == b"256", "the replica to be at its limit")


LIMITS = {
    "--replica-max 1": GET,
    "--queue-timeout 0 --replica-max 1": GET,
    "--response-timeout 50ms": GET,
    "--rate-limit 1/h --rate-limit-burst 1": GET,
    "--max-connections-per-address 4": "",
    "--head-timeout 500ms": "GET /",
    "--head-max 1kb": GET.replace("/", "/" * 2000, 1),
    "--body-timeout 50ms": POST,
    "--body-max 1kb": POST,
}


@pytest.mark.parametrize("options", LIMITS)
def test_a_limit_that_is_reached_is_named(options):
    with proxied(*options.split()) as (_, balancer, _):
        is_named = lambda: options.split()[0] in fetch(balancer.admin, "/problems", source="127.0.0.2").body.decode()
        assert not is_named()
        with sending(balancer.http, LIMITS[options], 5):
            until(is_named, "the problem")
