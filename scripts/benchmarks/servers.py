"""Starts the servers that the rows of several programs need: key-value stores and nginx.

Our programs keep their defaults. bench-results/METHOD.md explains the settings of the peers.
"""

import grp
import os
import pwd
from collections.abc import Callable
from unittest import mock

from support.processes import Process
from support.waiting import until

from benchmarks.clients import Http
from benchmarks.setups import tool_of
from benchmarks.testbed import Server, Testbed, ask, await_start

STORES = ["dht", "Valkey", "Redis"]
# These suffixes of a contestant's name select its configuration.
IO_THREADS = " with I/O threads"
ONE_CORE = " on one core"
IO_THREADS_MAX = 8
PAGE = "x" * 1000
APPENDFSYNC = {"write": "everysec", "sync": "always"}
NGINX = """daemon off; pid nginx.pid; error_log stderr; worker_processes {workers};
events {{ worker_connections {connections}; }}
http {{
  access_log off; keepalive_requests 100000000;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  {site}
}}
"""


def store(
    bed: Testbed, name: str, durability: str | None = None, has_tls: bool = False, is_cluster: bool = False
) -> Server:
    """Starts dht or a peer with the same durability. With `memory`, both keep only snapshots; with `None`, nothing."""
    port, tls_port = bed.port(), bed.port()
    if tool_of(name) == "dht":
        options = ["serve", "--frame-port", 0, "--metrics-port", 0, "--durability", durability or "memory"]
        options += ["--cluster-enabled", "yes", "--core-port", 0] if is_cluster else ["--cluster-enabled", "no"]
        if durability:
            options += ["--data", "data"]
        if has_tls:
            options += ["--tls-port", tls_port, *bed.certificate.server_options()]
    else:
        options = ["--bind", "127.0.0.1", "--save", "", "--maxclients", 12_000, "--tcp-backlog", 4096]
        if name.endswith(IO_THREADS):
            options += ["--io-threads", max(2, min(len(bed.cpus) - 1, IO_THREADS_MAX))]
        if durability in APPENDFSYNC:
            options += ["--appendonly", "yes", "--appendfsync", APPENDFSYNC[durability]]
            options += ["--auto-aof-rewrite-percentage", 0]
        if has_tls:
            cert, key = bed.certificate
            options += ["--tls-port", tls_port, "--tls-cert-file", cert, "--tls-key-file", key]
            options += ["--tls-auth-clients", "no"]
    cpus = bed.cpus[:1] if name.endswith(ONE_CORE) else bed.cpus
    process = bed.serve([bed.tools[tool_of(name)], *options, "--port", port], port, cpus=cpus)
    server = Server([process], port, tls_port=tls_port, may_spin=name.endswith(IO_THREADS))
    until(lambda: ask(server.address, "DBSIZE") == 0, f"a reply from {name}")
    return server


def etcd(bed: Testbed, count: int) -> Server:
    """Starts members with the default settings. The server's `cluster` has their client ports."""
    members = {f"member-{number}": (bed.port(), f"http://127.0.0.1:{bed.port()}") for number in range(count)}
    cluster, processes = ",".join(f"{name}={peer}" for name, (_, peer) in members.items()), []
    for name, (port, peer) in members.items():
        options = f"--name {name} --logger zap --log-level error --initial-cluster {cluster}"
        options += f" --listen-client-urls http://127.0.0.1:{port} --advertise-client-urls http://127.0.0.1:{port}"
        options += f" --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
        processes.append(bed.serve([bed.tools["etcd"], *options.split()]))
    server = Server(processes, port, "http", path="/v3/kv/put", cluster=[port for port, _ in members.values()])
    await_start(processes[-1], lambda: Http(server.address).request("GET", "/health")[0] == 200)
    return server


def on_epoll(start: Callable[[Testbed, str], Server]) -> Callable[[Testbed, str], Server]:
    """Makes a set-up's server use epoll, as it does where io_uring is refused. The clients keep io_uring."""

    def start_on_epoll(bed: Testbed, name: str) -> Server:
        with mock.patch.dict(os.environ, RINGWISE_IO="epoll"):
            return start(bed, name)

    return start_on_epoll


def nginx(
    bed: Testbed, site: str, port: int, cpus: list[int], files: dict[str, str] | None = None, connections: int = 4096
) -> Process:
    """Starts nginx with one worker for each of `cpus`. `site` is the rest of its `http` block."""
    config = NGINX.format(workers=len(cpus), connections=connections, site=site)
    if os.geteuid() == 0:
        # Set the group of nginx's worker processes explicitly, because its default group is missing on some systems.
        config += f"user nobody {grp.getgrgid(pwd.getpwnam('nobody').pw_gid).gr_name};"
    command = [bed.tools["nginx"], "-p", ".", "-e", "stderr", "-c", "config"]
    return bed.serve(command, port, {"config": config, **(files or {})}, cpus)
