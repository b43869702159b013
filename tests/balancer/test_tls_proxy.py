"""Tests applications whose requests pass through a TLS-terminating nginx and then through a balancer.

If nginx is a trusted proxy, the application must see the client's address, scheme and host. The client and nginx use
different loopback addresses, so that the application can distinguish them.
"""

import os
import pathlib
import ssl
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager

from support.ports import free_ports
from support.web_servers import WebServer

from balancer.applications import COMMANDS, applications
from balancer.server import Balancer
from balancer.visitor import Visitor

CLIENT = "127.0.0.9"
PROXY = "127.0.0.1"
FOLDER = []  # holds the directory of the applications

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
        listen 127.0.0.1:TLS ssl;
        ssl_certificate certificate.pem;
        ssl_certificate_key key.pem;
        client_max_body_size 0;
        location / {
            proxy_pass BALANCER;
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


class TlsProxy(WebServer):
    """An nginx with a new self-signed certificate that proxies to `balancer`."""

    def __init__(self, balancer):
        super().__init__("nginx that ends TLS")
        self.balancer = balancer

    def __enter__(self):
        self.place = tempfile.TemporaryDirectory()
        self.folder, self.port = pathlib.Path(self.place.name), free_ports(1)[0]
        words = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
        words += ["-subj", "/CN=a test", "-addext", f"subjectAltName=IP:{PROXY}", "-days", "2"]
        words += ["-keyout", "key.pem", "-out", "certificate.pem"]
        subprocess.run(words, cwd=self.folder, check=True, capture_output=True)
        config = NGINX.replace("TLS", str(self.port), 1).replace("BALANCER", self.balancer)
        (self.folder / "nginx.conf").write_text(config)
        with (self.folder / "access.log").open("a") as log:
            command = ["nginx", "-p", ".", "-c", "nginx.conf"]
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
        self.certificate = str(self.folder / "certificate.pem")
        self.site = f"https://{PROXY}:{self.port}"
        try:
            self.wait_until_ready()
        except AssertionError:
            self.__exit__(None, None, None)
            raise
        return self

    def __exit__(self, kind, value, trace):
        self.stop()
        self.place.cleanup()


@contextmanager
def behind_tls(name, *options):
    """Yields the balancer's URL, the nginx in front of it, and a client with its own source address."""
    command = ["--replica-command", COMMANDS[name], "--replicas", "1"]
    with (
        Balancer(*command, *options, folder=FOLDER[0]) as balancer,
        TlsProxy(balancer.site) as proxy,
        Visitor(CLIENT, proxy.certificate) as visitor,
    ):
        balancer.settled(1)
        yield balancer.site, proxy, visitor


def check_trusted(name):
    with behind_tls(name, "--trusted-proxy", PROXY) as (_, proxy, visitor):
        began = time.monotonic()
        visitor.greets(visitor, proxy.site)
        known = visitor.logs_in(visitor, proxy.site)
        assert known["client"] == CLIENT, known
        headers = {each.lower(): value for each, value in known["headers"].items()}
        outer = proxy.site.removeprefix("https://")
        assert (headers["x-forwarded-proto"], headers["x-forwarded-host"]) == ("https", outer), headers
        visitor.uploads(visitor, proxy.site)
        between = visitor.receives_events(visitor, proxy.site)
        if name in visitor.WITH_WEBSOCKETS:
            visitor.echoes_over_websocket(proxy.site, ssl.create_default_context(cafile=proxy.certificate))
        seconds = time.monotonic() - began
        print(f"    {name}: {known['url']} for {known['client']}, {seconds:.1f} s, events after {between} ms")


def test_flask_sees_https_and_the_client():
    check_trusted("Flask")


def test_django_with_an_https_redirect_does_not_loop():
    os.environ["ONLY_TLS"] = "1"  # makes the Django application redirect HTTP to HTTPS
    check_trusted("Django")


def test_express_sees_https_and_the_client():
    check_trusted("Express")


def test_uvicorn_sees_https_and_the_client():
    check_trusted("uvicorn")


def test_forwarding_headers_from_an_untrusted_client_are_replaced():
    claims = {"X-Forwarded-Proto": "https", "X-Forwarded-Host": "bank.example", "X-Forwarded-For": "203.0.113.9"}
    # A client is untrusted if no proxy is trusted, or if its address is not among the trusted ones.
    for options in ([], ["--trusted-proxy", PROXY]):
        with behind_tls("uvicorn", *options) as (site, proxy, visitor):
            known = visitor.get(f"{site}/who", headers={**claims, "Forwarded": "for=203.0.113.9;proto=https"}).json()
            assert (known["url"], known["client"]) == (f"{site}/who", CLIENT), known
            assert "203.0.113.9" not in str(known) and "bank.example" not in str(known), known
            through_proxy = visitor.get(f"{proxy.site}/who").json()["headers"]["x-forwarded-proto"]
            assert through_proxy == ("https" if options else "http"), through_proxy
    print("    the scheme, host and address claimed by an untrusted client do not reach the application")


if __name__ == "__main__":
    with applications() as folder:
        FOLDER.append(folder)
        run(sys.modules[__name__])
