#!/usr/bin/env python3
"""Measures the balancer's requests per CPU-second on one core, beside HAProxy, nginx and Caddy.

    _balancer_measure.py target/release [--case NAME]...

The proxy has the first CPU. h2load and the nginx behind the proxies, whose responses have 1,000 bytes, share the last
one. Every proxy reuses its connections to that nginx, adds X-Forwarded-For, and writes no access log. The proxies are
measured in turn, and each cell is the median of the rounds. The machine must be otherwise idle.
"""

import argparse
import contextlib
import re
import statistics
import subprocess
from pathlib import Path

from _dht_measure import CPUS, cpu_seconds, pinned
from _tls import wait_until
from _tls_measure import AUTHORITY, balancer, haproxy, nginx, running, write

HTTP2 = "--tls13-ciphers TLS_AES_128_GCM_SHA256"
APPLICATIONS = 1000
# Each case has a description, a scheme and the options of h2load.
CASES = {
    "http1": ("HTTP/1.1, 50 connections", "http", "--h1 -c50"),
    "http2": ("HTTP/2 with TLS, 20 connections with 10 streams", "https", f"{HTTP2} -c20 -m10"),
    "http2-serial": ("HTTP/2 with TLS, 50 connections with 1 stream", "https", f"{HTTP2} -c50 -m1"),
    "routing": ("HTTP/1.1 to one application, 50 connections", "http", "--h1 -c50 -H :authority:site500.example"),
}
NGINX = """daemon off; master_process off; pid proxy.pid; events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 100000000;
  upstream origin {{ server 127.0.0.1:{origin}; keepalive 512; keepalive_requests 100000000; }}
  server {{
    listen 127.0.0.1:{port} backlog=4096 {tls};
    location / {{
      proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection "";
      proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
    }}
  }}
}}
"""
CADDY = """{{
  admin off
  auto_https off
  servers {{
    protocols h1 h2
  }}
}}
:{port} {{
  bind 127.0.0.1
  {tls}
  reverse_proxy 127.0.0.1:{origin} {{
    transport http {{
      keepalive_idle_conns_per_host 512
      compression off
    }}
  }}
}}
"""


def nginx_proxy(pair, origin):
    tls = (
        f"ssl http2; ssl_protocols TLSv1.3; ssl_certificate {pair.cert}; ssl_certificate_key {pair.key}" if pair else ""
    )
    return lambda port: (
        f"nginx -p . -e stderr -c {write('proxy.conf', NGINX.format(port=port, origin=origin, tls=tls))}"
    )


def caddy(pair, origin):
    tls = f"tls {pair.cert} {pair.key}" if pair else ""
    program = f"env XDG_DATA_HOME={AUTHORITY.folder} XDG_CONFIG_HOME={AUTHORITY.folder} caddy"
    return lambda port: f"{program} run --config {write('Caddyfile', CADDY.format(port=port, origin=origin, tls=tls))}"


def applications(programs, origin, numbers):
    """Health checks are made rare, so that their cost is not counted as routing."""
    sections = [f'[app.site{n}]\nhost = "site{n}.example"\nreplica-address = "127.0.0.1:{origin}"\n' for n in numbers]
    config = write(f"{len(sections)}.toml", 'health-interval = "10m"\n' + "".join(sections))
    state = config.with_suffix(".state")
    return lambda port: (
        f"{programs}/balancer serve --port {port} --admin-port 0 --state-directory {state} --config {config}"
    )


def proxies(case, programs, origin):
    if case == "routing":
        return {
            f"balancer with {APPLICATIONS:,} applications": applications(programs, origin, range(APPLICATIONS)),
            "balancer with 1 application": applications(programs, origin, [500]),
        }
    pair = AUTHORITY.issue("server") if CASES[case][1] == "https" else None
    return {
        "balancer": balancer(programs, origin, " ".join(pair.server_options()) if pair else ""),
        "HAProxy": haproxy(pair, origin, "alpn h2" if pair else ""),
        "nginx": nginx_proxy(pair, origin),
        "Caddy": caddy(pair, origin),
    }


def load(case, port, amount):
    """Runs h2load, and returns the number of requests, or 0 if any of them failed."""
    _, scheme, options = CASES[case]
    command = [*pinned(CPUS[-1], True), "h2load", *options.split(), amount, f"{scheme}://localhost:{port}/"]
    report = subprocess.check_output(command, text=True)
    assert scheme == "http" or "Application protocol: h2" in report, report
    found = re.search(r"(\d+) succeeded, 0 failed, 0 errored.*\n.* 0 3xx", report)
    return int(found[1]) if found else 0


def compare(case, commands, rounds, seconds):
    results = {name: [] for name in commands}
    with contextlib.ExitStack() as stack:
        servers = {name: stack.enter_context(running(command)) for name, command in commands.items()}
        for _, port in servers.values():
            wait_until(lambda port=port: load(case, port, "-n2000"))
        for name, (pid, port) in [*servers.items()] * rounds:
            before = cpu_seconds(pid)
            count = load(case, port, f"-D{seconds}")
            assert count, f"requests to {name} failed"
            results[name].append((count / (cpu_seconds(pid) - before), count / seconds))
    medians = {name: [*map(statistics.median, zip(*rows, strict=True))] for name, rows in results.items()}
    first = next(iter(medians.values()))[0]
    for name, (efficiency, rate) in medians.items():
        spread = f"{min(results[name])[0]:,.0f} to {max(results[name])[0]:,.0f}"
        cells = [CASES[case][0], name, f"{efficiency:,.0f}", spread, f"{first / efficiency:.2f}", f"{rate:,.0f}"]
        print(f"| {' | '.join(cells)} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=lambda text: Path(text).resolve())
    parser.add_argument("--case", action="append", choices=CASES)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2)
    arguments = parser.parse_args()
    print("| load | proxy | per CPU-second | range | first proxy / this one | per second |\n|---|---|--:|--:|--:|--:|")
    with running(nginx, CPUS[-1]) as (_, origin):
        for case in arguments.case or CASES:
            compare(case, proxies(case, arguments.programs, origin), arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()
