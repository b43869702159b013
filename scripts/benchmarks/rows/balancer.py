"""The rows of the balancer: as a proxy beside its peers, and with its own replicas."""

import collections
import contextlib
import gzip
import os
import re
import shlex
import signal
import socket
import statistics
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import uniform
from typing import Any

from support.process_tree import command_of
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from benchmarks.clients import (
    CLIENT_SECONDS_MAX,
    Http,
    checked_report,
    interrupt,
    output_of,
    search,
    spin_until,
    start_client,
    start_loadgen,
)
from benchmarks.loads import idle, latency_ms, paced, rates, throughput, wrk
from benchmarks.ratios import Sample
from benchmarks.servers import PAGE, nginx, on_epoll
from benchmarks.setups import Experiment, Row, Setup, Slow, Special, Tier, Undivided
from benchmarks.testbed import CLIENT_CPUS, CpuTimer, Server, Testbed, await_start, family

PROXIES = ["balancer", "HAProxy", "nginx", "Caddy"]
REPLICA_ID = r"Hello from Server: (\d+)"
# The files of the origin, by their size.
FILES = {"medium": 200_000, "large": 5_000_000}
STATIC_FILES = {"1kB": 1_000, "100kB": 100_000, "10MB": 10_000_000}
BULK_BYTES_MIN = 100_000
NGINX_FILES = """server {{
    listen 127.0.0.1:{port} backlog=4096 reuseport;
    root .; sendfile on; tcp_nopush on; gzip on; gzip_comp_level 4; gzip_vary on; gzip_static on;
    types {{ text/html html; }}
  }}
"""
UPLOAD_SCRIPT = 'wrk.method = "POST"\nwrk.body = string.rep("x", 500000)\n'
ORIGIN = """server {{
    listen 127.0.0.1:{port} backlog=4096 reuseport;
    client_max_body_size 0;
    location / {{ return 200 {page}; }}
    location /files/ {{ alias ./; sendfile on; }}
    # `mirror` makes nginx read the whole body before it responds.
    location /upload {{ client_body_buffer_size 1m; mirror /; error_page 404 405 =200 /; log_not_found off; }}
  }}
"""
# With these settings, nginx passes large bodies on as the other proxies do, instead of storing them in files.
NGINX_STREAMING = """client_max_body_size 0; proxy_buffering off; proxy_request_buffering off;
  proxy_buffer_size 64k; proxy_buffers 4 64k;
"""
NGINX_PROXY = """upstream origin {{ server 127.0.0.1:{origin}; keepalive 1024; keepalive_requests 100000000; }}
  server {{
    listen 127.0.0.1:{port} backlog=4096 reuseport;
    listen 127.0.0.1:{tls_port} backlog=4096 reuseport ssl http2;
    ssl_protocols TLSv1.3; ssl_certificate "{pem}"; ssl_certificate_key "{pem}";
    location / {{
      proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection "";
      proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
    }}
  }}
"""
# HAProxy and Caddy start one thread for each CPU that they may use.
HAPROXY = """global
  maxconn 2000
  tune.pool-low-fd-ratio 90
  tune.pool-high-fd-ratio 95
defaults
  mode http
  http-reuse always
  option forwardfor
  timeout client 60s
  timeout server 60s
  timeout connect 5s
listen web
  bind 127.0.0.1:{port}
  bind 127.0.0.1:{tls_port} ssl crt "{pem}" alpn h2,http/1.1 prefer-client-ciphers
  server origin 127.0.0.1:{origin}
"""
CADDY = """{{
  admin off
  auto_https off
  default_bind 127.0.0.1
  servers {{
    protocols h1 h2
  }}
}}
(proxy) {{
  reverse_proxy 127.0.0.1:{origin} {{
    transport http {{
      keepalive_idle_conns_per_host 1024
      compression off
    }}
  }}
}}
:{port} {{
  import proxy
}}
:{tls_port} {{
  tls "{pem}" "{pem}"
  import proxy
}}
"""


def proxy(bed: Testbed, name: str, nginx_settings: str = "") -> Server:
    if not bed.origin:
        port, files = bed.port(), {name: "x" * size for name, size in FILES.items()}
        bed.origin = Server([nginx(bed, ORIGIN.format(port=port, page=PAGE), port, CLIENT_CPUS, files)], port)
    port, tls_port = bed.port(), bed.port()
    pem = Path(bed.certificate.cert).with_suffix(".pem")
    pem.write_text("".join(Path(part).read_text() for part in bed.certificate))
    values = {"port": port, "tls_port": tls_port, "origin": bed.origin.port, "pem": pem}
    program = bed.tools[name]
    if name == "balancer":
        options = (
            f"serve --port {port} --tls-port {tls_port} --admin-port 0 --replica-address 127.0.0.1:{bed.origin.port}"
        )
        process = bed.serve([program, *options.split(), *bed.certificate.server_options()], tls_port)
    elif name == "HAProxy":
        process = bed.serve([program, "-db", "-f", "config"], tls_port, {"config": HAPROXY.format(**values)})
    elif name == "Caddy":
        command = [program, "run", "--adapter", "caddyfile", "--config", "config"]
        process = bed.serve(command, tls_port, {"config": CADDY.format(**values)})
    else:
        process = nginx(bed, nginx_settings + NGINX_PROXY.format(**values), tls_port, bed.cpus)
    until(lambda: Http(("127.0.0.1", port)).request("GET", "/") == (200, PAGE), f"a page from {name}")
    return Server([process], port, "http", tls_port=tls_port)


def file_server(bed: Testbed, name: str) -> Server:
    port = bed.port()
    text = "".join(page.read_text() for page in sorted((ROOT / "docs").glob("**/*.md")))
    files = {name: "x" * size for name, size in STATIC_FILES.items()} | {"page.html": text[:100_000]}
    if name == "balancer":
        options = f"serve --port {port} --admin-port 0 --files . --compress"
        return Server([bed.serve([bed.tools[name], *options.split()], port, files)], port, "http")
    process = nginx(bed, NGINX_FILES.format(port=port), port, bed.cpus, files)
    # The balancer caches the compressed page, so nginx gets a compressed copy.
    Path(f"/proc/{process.pid}/cwd/page.html.gz").write_bytes(gzip.compress(files["page.html"].encode(), 4))
    return Server([process], port, "http")


def h2load(bed: Testbed, server: Server, warm_up_ms: int = 150) -> Sample:
    """The warm-up must outlast the TLS handshakes. h2load never stops a connection that is established after it."""
    times = f"--warm-up-time {warm_up_ms}ms -D {bed.seconds * 1000:.0f}ms"
    options = f"-c20 -m10 -t{min(len(CLIENT_CPUS), 10)} {times} --tls13-ciphers TLS_AES_128_GCM_SHA256"
    command = [
        "timeout",
        "--foreground",
        bed.seconds + WAIT_SECONDS_MAX,
        bed.tools["h2load"],
        *options.split(),
        server.url(True),
    ]
    timer, output, readings = CpuTimer(server), "", []
    for line in output_of(start_client(bed, command)):
        output += line
        # Each thread prints such a line at the start and at the end of its measurement.
        if "Main benchmark duration is" in line:
            readings.append(timer.seconds())
    found = re.search(r"(\d+) succeeded, 0 failed, 0 errored.*\n.* 0 3xx", output)
    assert found and "Application protocol: h2" in output, output
    return rates(int(found[1]), bed.seconds, readings[-1] - readings[0])


def upload(bed: Testbed, server: Server, length: float) -> Sample:
    script = bed.folder / "upload.lua"
    script.write_text(UPLOAD_SCRIPT)
    return wrk(bed, server, "/upload", f"-s {shlex.quote(str(script))}", connections=4, length=length, is_bulk=True)


def with_replicas(bed: Testbed, _name: str, replicas: int = 3, ring: str = "", balancer_options: str = "") -> Server:
    """Starts the balancer with its built-in replicas, each of which puts its ID in its responses."""
    port, admin_port = bed.port(), bed.port()
    options = f"serve --port {port} --admin-port {admin_port} --replicas {replicas} {ring} {balancer_options}"
    process = bed.serve([bed.tools["balancer"], *shlex.split(options)], port)
    server = Server([process], port, "http", path="/home", admin_port=admin_port)
    await_healthy(server, replicas)
    return server


def admin(server: Server) -> Http:
    assert server.admin_port, "the server has no admin port"
    return Http((server.host, server.admin_port))


def await_healthy(server: Server, count: int) -> None:
    def states() -> list[str]:
        return [replica["state"] for replica in admin(server).json("GET", "/replicas")["replicas"]]

    until(lambda: states() == ["healthy"] * count, f"{count} healthy replicas")


def replica_pids(server: Server) -> dict[int, int]:
    commands = {pid: command_of(pid) for pid in family(server.processes[0])}
    return {int(words[words.index("--id") + 1]): pid for pid, words in commands.items() if "--id" in words}


def replace_replica(server: Server, turn: int, number: signal.Signals) -> float:
    """Sends a signal to one of the replicas, and returns the milliseconds until its replacement responds."""
    pids, client = replica_pids(server), Http(server.address)
    start = time.monotonic()
    os.kill(pids[sorted(pids)[turn % len(pids)]], number)
    spin_until(lambda: int(search(REPLICA_ID, client.text("GET", server.path))[1]) > max(pids), "a replacement")
    milliseconds = (time.monotonic() - start) * 1000
    await_healthy(server, len(pids))
    return milliseconds


def recovery(
    bed: Testbed, server: Server, number: signal.Signals, times: int = 20, rate: int = 5000, connections: int = 100
) -> Sample:
    """Makes replicas fail one after another under a steady load. No request may fail."""
    options = f"--rate {rate} -c {connections} --timeout 30s --duration {CLIENT_SECONDS_MAX}s"
    loadgen, gaps = start_loadgen(bed, server.url(), options.split()), []
    await_start(
        loadgen, lambda: re.search(r"(?m)^balancer_answered_total\S* [1-9]", admin(server).text("GET", "/metrics"))
    )
    for turn in range(bed.scaled(times)):
        # The pause varies, so that the failures fall at different points between two health checks.
        time.sleep(uniform(0.15, 0.4))
        gaps.append(replace_replica(server, turn, number))
    return {
        "until the replacement responds, p50 ms": statistics.median(gaps),
        "until the replacement responds, maximum ms": max(gaps),
        "latency, p99 ms": latency_ms(checked_report(interrupt(loadgen)), "p99"),
    }


def spread(bed: Testbed, server: Server, requests: int = 10_000) -> Sample:
    """Writes one request to each of many connections before it reads any response, and counts each replica's share."""
    count, answered = bed.scaled(requests), collections.Counter(dict.fromkeys(replica_pids(server), 0))
    with contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(socket.create_connection(server.address, WAIT_SECONDS_MAX)) for _ in range(count)
        ]
        for client in clients:
            client.sendall(f"GET {server.path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        for client in clients:
            response = b"".join(iter(partial(client.recv, 4096), b"")).decode()
            assert response.startswith("HTTP/1.1 200 "), f"a request has failed: {response}"
            answered[int(search(REPLICA_ID, response)[1])] += 1
    shares = {f"share of replica {replica}": answered[replica] / count for replica in sorted(answered)}
    return shares | {"standard deviation of the requests per replica": statistics.pstdev(answered.values())}


def proxy_rows(prefix: str) -> list[Row]:
    return [
        Row(f"{prefix}-http1", "HTTP/1.1", throughput),
        Row(f"{prefix}-tls", "HTTP/1.1 with TLS", partial(throughput, has_tls=True)),
        Row(f"{prefix}-http2", "HTTP/2 with TLS", h2load, "h2load"),
    ]


bulk = partial(wrk, is_bulk=True)
CLOSE = "-H 'Connection: close'"
# The typical traffic of a web site: few connections, large bodies and short connections.
EVERYDAY: list[tuple[str, str, Callable[..., Any]]] = [
    ("small-1", "1 kB, 1 connection", partial(wrk, connections=1)),
    ("small-8", "1 kB, 8 connections", partial(wrk, connections=8)),
    ("medium", "200 kB, 8 connections", partial(bulk, path="/files/medium", connections=8)),
    ("large", "5 MB, 4 connections", partial(bulk, path="/files/large", connections=4)),
    ("upload", "uploads of 500 kB, 4 connections", upload),
    ("close", "a new connection for each request", partial(wrk, options=CLOSE, connections=8)),
    ("https-medium", "TLS, 200 kB, 8 connections", partial(bulk, path="/files/medium", connections=8, has_tls=True)),
    ("https-close", "TLS, a new connection for each request", partial(wrk, options=CLOSE, connections=8, has_tls=True)),
]
# The options of each hashing scheme. --load-factor 0 shows the ring's own distribution, and 1.25 is the default.
RINGS = {
    **{f"slots512-pair{pair}": f"--ring slots512 --slots512-pair {pair} --load-factor 0" for pair in range(3)},
    "rendezvous": "--ring rendezvous --load-factor 0",
    "maglev": "--ring maglev --load-factor 0",
    "bounded-slots512": "--ring slots512 --slots512-pair 0 --load-factor 1.25",
    "bounded-rendezvous": "--ring rendezvous --load-factor 1.25",
}

SETUPS = [
    Setup("all cores", PROXIES, proxy, proxy_rows("balancer-default"), tools="nginx openssl"),
    Setup("epoll, all cores", PROXIES[:3], on_epoll(proxy), tools="nginx openssl", rows=[
        Special("balancer-epoll-http1", "HTTP/1.1", throughput),
        Special("balancer-epoll-h2", "HTTP/2 with TLS", h2load, "h2load"),
    ]),
    Setup("one core", PROXIES, proxy, has_one_core=True, tools="nginx openssl", rows=[
        *proxy_rows("balancer-core"),
        Row("balancer-core-http1-check", "HTTP/1.1 by wrk", wrk, "wrk"),
        Slow("balancer-core-thousand", "HTTP/1.1, 1,000 connections",
            partial(throughput, connections=1000, length=3)),
        Row("balancer-core-handshakes", "a new TLS connection for each request",
            partial(throughput, options="--reconnect", has_tls=True, length=3)),
    ]),
    Setup("all cores", PROXIES[:3], partial(proxy, nginx_settings=NGINX_STREAMING), tools="nginx openssl", rows=[
        Special(f"balancer-everyday-{name}", title, partial(load, length=3), "wrk") for name, title, load in EVERYDAY
    ]),
    Setup("all cores", ["balancer", "nginx"], file_server, tools="nginx", rows=[
        *(Special(f"balancer-files-{name}", f"a static file of {name}",
                  partial(wrk, path=f"/{name}", connections=8, is_bulk=size >= BULK_BYTES_MIN), "wrk")
          for name, size in STATIC_FILES.items()),
        Special("balancer-files-gzip", "a page of 100 kB, compressed with gzip at level 4",
                partial(wrk, path="/page.html", options="-H 'Accept-Encoding: gzip'", connections=8), "wrk"),
    ]),
    Setup("all cores", PROXIES[:3], proxy, tools="nginx openssl", rows=[
        Experiment("balancer-idle", "CPU time per second without clients", idle, ""),
        Undivided("balancer-low-rate", "100 requests per second on one connection", paced, tier=Tier.SPECIAL),
    ]),
    *(Setup("three replicas", ["balancer"], with_replicas, [Experiment(name, title, partial(recovery, number=number))])
      for name, title, number in [
        ("balancer-kills", "replicas are killed at 5,000 requests per second", signal.SIGKILL),
        ("balancer-hangs", "replicas hang at 5,000 requests per second", signal.SIGSTOP),
    ]),
    *(Setup("three replicas", ["balancer"], partial(with_replicas, ring=ring), [
        Experiment(f"balancer-spread-{name}", f"10,000 concurrent requests with {ring}", spread, ""),
    ]) for name, ring in RINGS.items()),
]  # fmt: skip
