"""Configures and starts the contestants of the benchmarks: our programs and their peers, such as Redis and nginx.

The functions `store`, `three_nodes`, `proxy` and `task_service` each start the contestant `name` on a testbed.

Our programs keep their defaults. bench-results/METHOD.md explains the settings of the peers.
"""

import grp
import http.client
import os
import pwd
import subprocess
from pathlib import Path

from dht.cluster.replicas import Cluster, ask
from failover import Valkey
from support.waiting import until
from testbed import CLIENT_CPUS, Server, Testbed
from tools import HERE

IO_THREADS = " with I/O threads"
IO_THREADS_MAX = 8
TASK_PROCESSES = 2
PAGE = "x" * 1000
APPENDFSYNC = {"batch": "everysec", "sync": "always"}
NGINX = """daemon off; pid nginx.pid; error_log stderr; worker_processes {workers};
events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 100000000;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  {site}
}}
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


def tool_of(contestant: str) -> str:
    return contestant.removesuffix(IO_THREADS)


def store(bed: Testbed, name: str, durability: str | None = None, has_tls: bool = False) -> Server:
    port, tls_port = bed.port(), bed.port()
    if name == "dht":
        options = ["serve", "--core-port", 0, "--frame-port", 0, "--metrics-port", 0]
        if durability:
            options += ["--data", "data", "--durability", durability]
        if has_tls:
            options += ["--tls-port", tls_port, *bed.certificate.server_options()]
    else:
        options = ["--bind", "127.0.0.1", "--save", "", "--maxclients", 12_000, "--tcp-backlog", 4096]
        if name.endswith(IO_THREADS):
            options += ["--io-threads", max(2, min(len(bed.cpus) - 1, IO_THREADS_MAX))]
        if durability:
            options += ["--appendonly", "yes", "--appendfsync", APPENDFSYNC[durability]]
            options += ["--auto-aof-rewrite-percentage", 0]
        if has_tls:
            cert, key = bed.certificate
            options += ["--tls-port", tls_port, "--tls-cert-file", cert, "--tls-key-file", key]
            options += ["--tls-auth-clients", "no"]
    process = bed.serve([bed.tools[tool_of(name)], *options, "--port", port], port)
    server = Server([process], port, tls_port=tls_port, may_spin=name.endswith(IO_THREADS))
    until(lambda: ask(server.address, "DBSIZE") == 0, f"a reply from {name}")
    return server


def three_nodes(bed: Testbed, name: str) -> Server:
    cluster = bed.enter_context((Cluster if name == "dht" else Valkey)(bed.tools[name]))
    cluster.form()
    host, port = cluster.addresses[cluster.settle()]
    return Server([cluster.processes[node] for node in cluster.addresses], port, host=host, cluster=cluster)


def _nginx(bed: Testbed, site: str, port: int, cpus: list[int]) -> subprocess.Popen:
    config = NGINX.format(workers=len(cpus), site=site)
    if os.geteuid() == 0:
        # Set the group of nginx's worker processes explicitly, because its default group is missing on some systems.
        config += f"user nobody {grp.getgrgid(pwd.getpwnam('nobody').pw_gid).gr_name};"
    return bed.serve([bed.tools["nginx"], "-p", ".", "-e", "stderr", "-c", "config"], port, config, cpus)


def _serves_page(port: int) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    connection.request("GET", "/", headers={"Connection": "close"})
    return connection.getresponse().read().decode() == PAGE


def proxy(bed: Testbed, name: str) -> Server:
    if not bed.origin:
        port = bed.port()
        site = f"server {{ listen 127.0.0.1:{port} backlog=4096 reuseport; return 200 {PAGE}; }}"
        bed.origin = Server([_nginx(bed, site, port, CLIENT_CPUS)], port)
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
        process = bed.serve([program, "-db", "-f", "config"], tls_port, HAPROXY.format(**values))
    elif name == "Caddy":
        command = [program, "run", "--adapter", "caddyfile", "--config", "config"]
        process = bed.serve(command, tls_port, CADDY.format(**values))
    else:
        process = _nginx(bed, NGINX_PROXY.format(**values), tls_port, bed.cpus)
    until(lambda: _serves_page(port), f"a page from {name}")
    return Server([process], port, "http", tls_port=tls_port)


def task_client(bed: Testbed, server: Server, mode: str, count: int) -> list:
    return [f"{bed.tools['Celery']}/bin/python3", "-B", HERE / "task_client.py", server.url(), mode, count]


def celery_worker(bed: Testbed, broker: Server) -> subprocess.Popen:
    command = task_client(bed, broker, "worker", TASK_PROCESSES)
    return bed.spawn(command, bed.cpus, env=os.environ | {"PYTHONWARNINGS": "ignore"}, stdout=subprocess.DEVNULL)


def task_service(bed: Testbed, name: str, shares_store: bool = False) -> Server:
    """Starts faas or Celery. The measured CPU time includes the workers, and Redis if it is used."""
    if name == "Celery":
        redis = store(bed, "Redis")
        redis.processes.append(celery_worker(bed, redis))
        until(lambda: b"blocked_clients:1" in ask(redis.address, "INFO", "clients"), "Celery's worker")
        return redis
    port = bed.port()
    # The workers use the same interpreter and packages as the client.
    command = ["env", f"PATH={bed.tools['Celery']}/bin:{os.environ['PATH']}", bed.tools["faas"]]
    command += ["serve", "--port", port, "--workers", TASK_PROCESSES]
    if not shares_store:
        return Server([bed.serve(command, port)], port, "http")
    redis = store(bed, "Redis")
    return Server([bed.serve([*command, "--store", redis.url()], port), *redis.processes], port, "http")
