"""Runs nginx or Caddy in front of one replica, so that a test can compare the balancer with them."""

import os
from pathlib import Path

from support.installs import conda_program
from support.ports import claim
from support.web_servers import start_server

CADDY = ("caddy", "2.11.2")

NGINX_CONF = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {}
http {
    access_log off;
    server { listen 127.0.0.1:PORT LISTEN; location / { proxy_http_version 1.1; proxy_pass URL; DIRECTIVES } }
}
"""

CADDYFILE = """
{
    admin off
    auto_https off
    persist_config off
}
http://:PORT {
    bind 127.0.0.1
    reverse_proxy URL
}
"""


def nginx(folder: Path, url: str, directives: str = "", listen: str = "") -> tuple[str, int]:
    """Starts nginx with further directives in its only location and parameters of `listen`. Returns its address."""
    port = claim()
    text = NGINX_CONF.replace("PORT", str(port)).replace("URL", url).replace("DIRECTIVES", directives)
    (folder / "nginx.conf").write_text(text.replace("LISTEN", listen))
    start_server(["nginx", "-p", ".", "-c", "nginx.conf"], port, cwd=folder)
    return "127.0.0.1", port


def caddy(folder: Path, url: str) -> tuple[str, int]:
    """Starts Caddy, and returns its address."""
    port = claim()
    (folder / "Caddyfile").write_text(CADDYFILE.replace("PORT", str(port)).replace("URL", url))
    env = {"PATH": os.environ["PATH"], "HOME": str(folder)}
    start_server([str(conda_program(*CADDY)), "run"], port, cwd=folder, env=env)
    return "127.0.0.1", port
