"""The rows of the balancer's less common paths, beside nginx: chunked uploads, the PROXY protocol, and a reload of many files."""

import contextlib
import signal
import socket
import statistics
import struct
import time
from functools import partial
from pathlib import Path

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from benchmarks.clients import Http, on_client_cpus, search, spin_until
from benchmarks.loads import rates, throughput
from benchmarks.ratios import MILLISECONDS, PER_CPU_SECOND, Sample
from benchmarks.servers import nginx
from benchmarks.setups import Experiment, Setup, Special
from benchmarks.testbed import CLIENT_CPUS, CpuTimer, Server, Testbed

PREFIX = "balancer-paths-"
CONTESTANTS = ["balancer", "nginx"]
CHUNK_BYTES = 50_000
VISITOR = "203.0.113.9"
# The signature of version 2, then the command PROXY for TCP over IPv4, the length, both addresses and both ports.
PROXY_HEADER = b"\r\n\r\n\0\r\nQUIT\n" + struct.pack(
    ">BBH4s4sHH", 0x21, 0x11, 12, socket.inet_aton(VISITOR), socket.inet_aton("127.0.0.1"), 50_000, 80
)
# The origin returns what the proxy had to add to the request, so that the client can check it.
ORIGIN = """server {{
    listen 127.0.0.1:{port} backlog=4096; client_max_body_size 0;
    location / {{ return 200 "length=$content_length;visitor=$http_x_forwarded_for"; }}
    # `mirror` makes nginx read the whole body before it responds.
    location /upload {{ mirror /; error_page 404 405 =200 /; log_not_found off; }}
  }}
"""
NGINX_PROXY = """upstream origin {{ server 127.0.0.1:{origin}; keepalive 64; keepalive_requests 100000000; }}
  server {{
    listen 127.0.0.1:{port} backlog=4096 reuseport {parameter}; client_max_body_size 0;
    set_real_ip_from 127.0.0.1; real_ip_header proxy_protocol;
    location / {{
      proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection "";
      proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
    }}
  }}
"""
SITES = {
    "balancer": """[app.site{number}]
host = "site{number}.example"
files = "."
response-header = "X-Frame-Options: DENY"
route = [{{ path = "/admin", allow = "10.0.0.0/8" }}, {{ path = "=/version", body = "{version}" }}]
""",
    "nginx": """server {{
  listen 127.0.0.1:{port}; server_name site{number}.example; root .; add_header X-Frame-Options DENY always;
  location /admin/ {{ allow 10.0.0.0/8; deny all; }}
  location = /version {{ return 200 "{version}"; }}
}}
""",
}


def send(server: Server, path: str, host: str = "localhost", start: bytes = b"") -> socket.socket:
    """Sends `start` and a request on a new connection."""
    client = socket.create_connection(server.address, WAIT_SECONDS_MAX)
    client.sendall(start + f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
    return client


def receive(client: socket.socket) -> str:
    with client:
        return b"".join(iter(partial(client.recv, 4096), b"")).decode()


def serve(bed: Testbed, port: int, options: str, files: dict[str, str] | None = None) -> Server:
    words = f"serve --port {port} --admin-port 0 --state-directory state {options}".split()
    return Server([bed.serve([bed.tools["balancer"], *words], port, files)], port, "http")


def proxy(bed: Testbed, name: str, header: bytes) -> Server:
    """Starts a proxy, which expects the PROXY protocol unless `header` is empty."""
    if not bed.origin:
        port = bed.port()
        bed.origin = Server([nginx(bed, ORIGIN.format(port=port), port, CLIENT_CPUS)], port)
    port = bed.port()
    if name == "balancer":
        options = "--trusted-proxy 127.0.0.1 --client-ip-from proxy-protocol" if header else ""
        server = serve(bed, port, f"--replica-address 127.0.0.1:{bed.origin.port} {options}")
    else:
        config = NGINX_PROXY.format(port=port, origin=bed.origin.port, parameter="proxy_protocol" if header else "")
        server = Server([nginx(bed, config, port, bed.cpus)], port, "http")
    server.path = "/upload"
    until(lambda: "visitor=" in receive(send(server, "/", start=header)), f"a page from {name}")
    return server


def small_uploads(bed: Testbed, server: Server, size: int = 1000) -> Sample:
    options = f"--body {'x' * size} -H 'Transfer-Encoding: chunked' --expect-body 'length={size};'"
    return throughput(bed, server, options, connections=8)


def large_uploads(bed: Testbed, server: Server, megabytes: int = 100, times: int = 4) -> Sample:
    """This script is the client, because loadgen keeps its requests in memory and limits their size."""
    chunks = [bytes(CHUNK_BYTES)] * bed.scaled(megabytes * 1_000_000 // CHUNK_BYTES)
    connection = Http(server.address).connection
    with on_client_cpus(), contextlib.closing(connection):
        timer, start = CpuTimer(server), time.monotonic()
        for _ in range(times):
            connection.request("POST", server.path, iter(chunks))
            answer = connection.getresponse().read().decode()
            assert f"length={len(chunks) * CHUNK_BYTES};" in answer, f"an upload has failed: {answer}"
        return rates(times, time.monotonic() - start, timer.seconds())


def named_visitors(bed: Testbed, server: Server, connections: int = 8) -> Sample:
    """This script is the client, and limits the rate. Only the requests per CPU-second of the server are therefore reported."""
    with on_client_cpus():
        timer, count, end = CpuTimer(server), 0, time.monotonic() + bed.seconds
        while time.monotonic() < end:
            for answer in map(receive, [send(server, "/", start=PROXY_HEADER) for _ in range(connections)]):
                assert answer.endswith(f"visitor={VISITOR}"), f"a request has failed: {answer}"
            count += connections
        return {PER_CPU_SECOND: rates(count, bed.seconds, timer.seconds())[PER_CPU_SECOND]}


def many_sites(bed: Testbed, name: str, sites: int = 1000) -> Server:
    port = bed.port()
    files = {
        f"{number}.site": SITES[name].format(number=number, port=port, version="version-0")
        for number in range(bed.scaled(sites))
    }
    if name == "balancer":
        return serve(bed, port, "--config config", files | {"config": 'include = "*.site"'})
    config = "server_names_hash_max_size 65536; server_names_hash_bucket_size 128; include *.site;"
    return Server([nginx(bed, config, port, bed.cpus, files)], port, "http")


def reload_once(server: Server) -> float:
    """Changes one site, sends SIGHUP, and returns the milliseconds until a new connection gets the change."""

    def has_changed() -> bool:
        # An old worker of nginx may close a connection that it has just accepted.
        with contextlib.suppress(ConnectionError):
            return receive(send(server, "/version", "site0.example")).endswith(version)
        return False

    pid, process_count = server.processes[0].pid, len(server.pids())
    file = Path(f"/proc/{pid}/cwd/0.site")
    text = file.read_text()
    old = search(r"version-(\d+)", text)
    version = f"version-{int(old[1]) + 1}"
    file.write_text(text.replace(old[0], version))
    start = time.monotonic()
    server.processes[0].send_signal(signal.SIGHUP)
    spin_until(has_changed, "the reload")
    milliseconds = (time.monotonic() - start) * 1000
    until(lambda: len(server.pids()) <= process_count, "the old workers to exit")
    return milliseconds


def reloads(bed: Testbed, server: Server, times: int = 3) -> Sample:
    with on_client_cpus():
        return {MILLISECONDS: statistics.median(reload_once(server) for _ in range(bed.scaled(times)))}


SETUPS = [
    Setup("chunked uploads", CONTESTANTS, partial(proxy, header=b""), tools="nginx", rows=[
        Special(f"{PREFIX}chunked-1kB", "1 kB, 8 connections", small_uploads),
        Experiment(f"{PREFIX}chunked-100MB", "100 MB, 1 connection", large_uploads, ""),
    ]),
    Setup("the PROXY protocol", CONTESTANTS, partial(proxy, header=PROXY_HEADER), tools="nginx", rows=[
        Special(f"{PREFIX}proxy-protocol", "a new connection for each request", named_visitors, ""),
    ]),
    Setup("1,000 included files", CONTESTANTS, many_sites, [
        Experiment(f"{PREFIX}reload", "a reload", reloads, ""),
    ]),
]  # fmt: skip
