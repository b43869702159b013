"""Tests applications whose requests pass through a TLS-terminating nginx and then through a balancer.

If nginx is a trusted proxy, the application must see the client's address, scheme and host. The client and nginx use
different loopback addresses, so that the application can distinguish them.
"""

from contextlib import contextmanager
from string import Template

import pytest
from support.certificates import Authority
from support.ports import claim
from support.web_servers import start_server

from balancer.applications import COMMANDS, WITH_WEBSOCKETS
from balancer.server import Balancer
from balancer.visitor import Visitor, big_body, echoes_over_websocket, greets, logs_in, receives_events, uploads

CLIENT = "127.0.0.9"
PROXY = "127.0.0.1"
CA = Authority()
PAIR = CA.issue("proxy")

# A typical reverse proxy configuration.
NGINX = """
daemon off;
pid nginx.pid;
error_log stderr;
events {}
http {
    access_log off;
    map $http_upgrade $connection_upgrade { default upgrade; '' ''; }
    server {
        listen 127.0.0.1:$port ssl;
        ssl_certificate $cert;
        ssl_certificate_key $key;
        client_max_body_size 0;
        location / {
            proxy_pass $balancer;
            proxy_http_version 1.1;
            proxy_request_buffering off;
            proxy_buffering off;
            proxy_set_header Host $http_host;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $connection_upgrade;
            proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-Host $http_host;
        }
    }
}
"""


@contextmanager
def behind_tls(name, folder, *options):
    """Yields the balancer's URL, the URL of an nginx in front of it, and a client with its own source address."""
    command = ["--replica-command", COMMANDS[name], "--replicas", "1"]
    with Balancer(*command, *options, folder=folder) as balancer:
        port = claim()
        config = Template(NGINX).safe_substitute(port=port, cert=PAIR.cert, key=PAIR.key, balancer=balancer.site)
        (folder / "proxy.conf").write_text(config)
        nginx = ["nginx", "-p", ".", "-c", "proxy.conf"]
        with start_server(nginx, port, cwd=folder), Visitor(CLIENT, CA.cert) as visitor:
            balancer.settled(1)
            yield balancer.site, f"https://{PROXY}:{port}", visitor


def check_trusted(name, folder, full):
    with behind_tls(name, folder, "--trusted-proxy", PROXY) as (_, proxy, visitor):
        greets(visitor, proxy)
        known = logs_in(visitor, proxy)
        assert known["client"] == CLIENT, known
        headers = {each.lower(): value for each, value in known["headers"].items()}
        outer = proxy.removeprefix("https://")
        assert (headers["x-forwarded-proto"], headers["x-forwarded-host"]) == ("https", outer), headers
        uploads(visitor, proxy, big_body(is_huge=full))
        receives_events(visitor, proxy)
        if name in WITH_WEBSOCKETS:
            echoes_over_websocket(proxy, CA.threaded_context())


def test_flask_sees_https_and_the_client(applications, full):
    check_trusted("Flask", applications, full)


def test_django_with_an_https_redirect_does_not_loop(applications, full, monkeypatch):
    monkeypatch.setenv("ONLY_TLS", "1")  # makes the Django application redirect HTTP to HTTPS
    check_trusted("Django", applications, full)


def test_express_sees_https_and_the_client(applications, full):
    check_trusted("Express", applications, full)


def test_uvicorn_sees_https_and_the_client(applications, full):
    check_trusted("uvicorn", applications, full)


# A client is untrusted if no proxy is trusted, or if its address is not among the trusted ones.
@pytest.mark.parametrize("options", [[], ["--trusted-proxy", PROXY]], ids=["no proxy", "another proxy"])
def test_forwarding_headers_from_an_untrusted_client_are_replaced(applications, options):
    claims = {"X-Forwarded-Proto": "https", "X-Forwarded-Host": "bank.example", "X-Forwarded-For": "203.0.113.9"}
    with behind_tls("uvicorn", applications, *options) as (site, proxy, visitor):
        known = visitor.get(f"{site}/who", headers={**claims, "Forwarded": "for=203.0.113.9;proto=https"}).json()
        assert (known["url"], known["client"]) == (f"{site}/who", CLIENT), known
        assert "203.0.113.9" not in str(known) and "bank.example" not in str(known), known
        through_proxy = visitor.get(f"{proxy}/who").json()["headers"]["x-forwarded-proto"]
        assert through_proxy == ("https" if options else "http"), through_proxy
