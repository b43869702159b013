#!/usr/bin/env python3
"""Measures TLS 1.3 on one core: dht beside Valkey, and the balancer beside HAProxy.

    _tls_measure.py target/release [--baseline DIRECTORY]

The server has the first CPU. loadgen, and the nginx behind the proxies, share the last one. The servers are measured in
turn, and each cell is the median of the rounds. With --baseline, plain connections are also compared with the programs
of another build. The machine must be otherwise idle.
"""

import argparse
import contextlib
import json
import socket
import statistics
import subprocess
from pathlib import Path

from _certificates import EC, RSA, Authority
from _dht_measure import CPUS, cpu_seconds, pinned
from _ports import claim
from _reference_servers import PACKAGES, install
from _tls import wait_until

AUTHORITY = Authority()
GETS = "--mix get=1 --keys 1000"
NGINX = """daemon off; master_process off; pid nginx.pid; events {{ worker_connections 4096; }}
http {{ access_log off; keepalive_requests 100000000;
        server {{ listen 127.0.0.1:{port} backlog=4096; return 200 {body}; }} }}
"""
HAPROXY = """global
  nbthread 1
  maxconn 4096
defaults
  mode http
  http-reuse always
  option forwardfor
  timeout client 60s
  timeout server 60s
  timeout connect 5s
listen web
  bind 127.0.0.1:{port} {options}
  server origin 127.0.0.1:{origin}
"""


def write(name, text):
    (AUTHORITY.folder / name).write_text(text)
    return AUTHORITY.folder / name


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def running(command, cpu=CPUS[0]):
    """Runs the command line that `command` returns for a free port, and yields the process id and the port."""
    port = claim()
    words = [*pinned(cpu, True), *command(port).split()]
    with subprocess.Popen(words, cwd=AUTHORITY.folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: is_listening(port))
            yield process.pid, port
        finally:
            process.kill()


def dht(programs, options=""):
    return lambda port: f"{programs}/dht serve --port {port} --core-port 0 --frame-port 0 --metrics-port 0 {options}"


def valkey(pair):
    tls = f"--tls-cert-file {pair.cert} --tls-key-file {pair.key} --tls-auth-clients no"
    config = write("valkey.conf", 'save ""\nport 0\n')
    return lambda port: f"{install(*PACKAGES[-1])} {config} --tls-port {port} {tls}"


def balancer(programs, origin, options=""):
    replica = f"--replica-address 127.0.0.1:{origin}"
    return lambda port: f"{programs}/balancer serve --port {port} --admin-port 0 {replica} {options}"


def haproxy(pair, origin, options=""):
    if pair:
        pem = write("haproxy.pem", "".join(Path(path).read_text() for path in pair))
        options += f" ssl crt {pem}"
    return lambda port: (
        f"haproxy -db -f {write('haproxy.cfg', HAPROXY.format(port=port, options=options, origin=origin))}"
    )


def nginx(port):
    return f"nginx -p . -e stderr -c {write('nginx.conf', NGINX.format(port=port, body='x' * 1000))}"


def measure(arguments, server, scheme, options):
    """Returns the requests per CPU-second of the server, including its handshakes, and the requests per second."""
    pid, port = server
    words = f"run {scheme}://127.0.0.1:{port} --cores {CPUS[-1]} --spin 0s --duration {arguments.seconds}s {options}"
    before = cpu_seconds(pid)
    command = [arguments.programs / "loadgen", *words.split(), "--json", "--no-rx-timestamps"]
    report = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    assert not report["errors"], report["errors"]
    return report["requests"] / (cpu_seconds(pid) - before), report["rate"]


def compare(arguments, name, commands, scheme, loads):
    with running(commands[0]) as ours, running(commands[1]) as theirs:
        for load, options in loads.items():
            results = {ours: [], theirs: []}
            for server in [ours, theirs] * arguments.rounds:
                results[server].append(measure(arguments, server, scheme, options))
            medians = [map(statistics.median, zip(*rounds, strict=True)) for rounds in results.values()]
            cells = [f"{one / other:.2f} ({one:,.0f} / {other:,.0f})" for one, other in zip(*medians, strict=True)]
            print(f"| {name} | {load} | {' | '.join(cells)} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=lambda text: Path(text).resolve())
    parser.add_argument("--baseline", type=lambda text: Path(text).resolve())
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    arguments = parser.parse_args()
    programs = arguments.programs
    print("| servers | load | per CPU-second | per second |\n|---|---|--:|--:|")
    with running(nginx, CPUS[-1]) as (_, origin):
        for kind, key in ("ECDSA P-256", EC), ("RSA 2048", RSA):
            pair = AUTHORITY.issue("server", key=key)
            tls = " ".join(pair.server_options())
            # Verifying the chain would make the client the bottleneck.
            client = f"{GETS} --tls-insecure"
            loads = {f"{count:,} connections": f"{client} -c {count}" for count in (50, 1000) if key == EC}
            loads[f"new connections, {kind}"] = f"{client} --reconnect"
            compare(arguments, "dht / Valkey", [dht(programs, tls), valkey(pair)], "rediss", loads)
            proxies = [balancer(programs, origin, tls), haproxy(pair, origin)]
            compare(arguments, "balancer / HAProxy", proxies, "https", loads)
        if arguments.baseline:
            builds = programs, arguments.baseline
            loads = {f"plain, depth {depth}": f"{GETS} -P {depth}" for depth in (1, 16)}
            compare(arguments, "dht / baseline", [dht(build) for build in builds], "redis", loads)
            proxies = [balancer(build, origin) for build in builds]
            compare(arguments, "balancer / baseline", proxies, "http", {"plain": ""})


if __name__ == "__main__":
    main()
