"""Tests replicas whose host names appear and disappear, with a name server in the module's own network."""

import contextlib
import http.server
import resource
import socket
import socketserver
import struct
import subprocess
import threading

import pytest
from support.waiting import until
from support.web_servers import start_server

from balancer.routed import Echo, fetch, serving

NO_DATA, SERVER_FAILURE, NO_SUCH_NAME, SILENCE = 0, 2, 3, None
FIRST, SECOND = "127.0.1.2", "127.0.1.3"
QUICK = 'resolve-interval = "100ms"\nhealth-interval = "100ms"\n'
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log nginx.log;
events {}
http {
    access_log off; resolver 127.0.0.1 valid=1s;
    server { listen 127.0.0.1:8080; location / { set $name web; proxy_pass http://$name:8000; } }
}
"""


class Query(socketserver.BaseRequestHandler):
    """Answers from the server's `names`, and with its code `otherwise` for any other name."""

    def handle(self):
        query, sender = self.request
        labels, end = [], 12
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode())
            end += length + 1
        address = self.server.names.get(".".join(labels))
        code = 0 if address else self.server.otherwise
        record = b""
        if query[end + 1 : end + 3] == b"\0\1":
            self.server.misses += not address
            if address:
                record = struct.pack(">HHHIH", 0xC00C, 1, 1, 600, 4) + socket.inet_aton(address)
        if code is not SILENCE:
            header = query[:2] + struct.pack(">5H", 0x8180 | code, 1, bool(record), 0, 0)
            sender.sendto(header + query[12 : end + 5] + record, self.client_address)


@contextlib.contextmanager
def running(server):
    with server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


# The resolver reports the failure of the last source. With Red Hat's `dns myhostname`, that hides an outage of DNS, as `files` does here.
WITH_ANY_SOURCES = pytest.mark.parametrize("sources", ["dns", "dns files"])


@pytest.fixture
def sources():
    return "dns"


@pytest.fixture
def dns(own_network, sources, tmp_path):
    files = {
        "nsswitch.conf": f"passwd: files\ngroup: files\nhosts: {sources}\n",
        "resolv.conf": "nameserver 127.0.0.1\noptions timeout:1 attempts:1\n",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
        subprocess.run(["mount", "--bind", tmp_path / name, f"/etc/{name}"], check=True)
    with running(socketserver.UDPServer(("127.0.0.1", 53), Query)) as server:
        server.names, server.otherwise, server.misses = {}, NO_SUCH_NAME, 0
        yield server
    subprocess.run(["umount", "--lazy", *(f"/etc/{name}" for name in files)], check=True)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


def service(address, body, protocol="HTTP/1.0"):
    class Page(http.server.BaseHTTPRequestHandler):
        protocol_version = protocol

        def do_GET(self):
            self.wfile.write(f"{protocol} 200 OK\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)

    return running(Server((address, 8000), Page))


def application(name):
    return f'[app.web]\nreplica-address = "{name}:8000"\n'


def await_misses(dns, count):
    target = dns.misses + count
    until(lambda: dns.misses >= target, "further lookups")


@WITH_ANY_SOURCES
@pytest.mark.parametrize("denial", [NO_SUCH_NAME, NO_DATA])
def test_an_address_is_used_only_while_its_name_exists_as_in_nginx(dns, denial):
    dns.otherwise = denial
    with service(FIRST, b"first", "HTTP/1.1"), service(SECOND, b"second"), serving(QUICK + application("web")) as site:
        site.write("nginx.conf", NGINX)
        start_server(["nginx", "-p", site.folder, "-c", "nginx.conf"], 8080)
        responses = lambda: [site.get("/"), fetch(("127.0.0.1", 8080), "/")]
        assert site.get("/").status == 503
        dns.names = {"web": FIRST}
        until(lambda: {each.body for each in responses()} == {b"first"}, "the late name")
        dns.names = {}
        until(lambda: [each.status for each in responses()] == [503, 502], "errors")
        assert "has no address, because web could not be looked up" in site.run("status")
        dns.names = {"web": SECOND}
        until(lambda: site.get("/").body == b"second", "the new address")


@WITH_ANY_SOURCES
@pytest.mark.parametrize("failure", [SERVER_FAILURE, SILENCE])
def test_a_site_and_its_restart_outlast_a_failing_resolver(dns, failure):
    dns.names, dns.otherwise = {"web.test": FIRST}, failure
    with serving(QUICK + application("web.test")) as site:
        with service(FIRST, b"public"):
            until(lambda: site.get("/").status == 200, "the site")
            dns.names = {}
            await_misses(dns, 4)
            assert site.get("/").body == b"public"
        site.balancer.settled(0)
        with service(FIRST, b"restarted"):
            until(lambda: site.get("/").body == b"restarted", "the restarted server")


@pytest.mark.parametrize("sources", ["files dns files"])
def test_a_site_outlasts_an_outage_with_the_sources_of_red_hat_as_in_nginx(dns):
    dns.names, dns.otherwise = {"web.test": FIRST}, SERVER_FAILURE
    with service(FIRST, b"public"), serving(QUICK + application("web.test")) as site:
        site.write("nginx.conf", NGINX.replace("$name:", "web.test:").replace(":8080", ":8081"))
        start_server(["nginx", "-p", site.folder, "-c", "nginx.conf"], 8081)
        until(lambda: site.get("/").status == 200, "the site")
        dns.names = {}
        await_misses(dns, 9)
        assert site.get("/").body == fetch(("127.0.0.1", 8081), "/").body == b"public"
        assert "its previous addresses stay in use" in site.balancer.process.logged()


@WITH_ANY_SOURCES
def test_a_lookup_without_descriptors_drops_no_address(dns):
    dns.names = {"web": FIRST}
    config = 'resolve-interval = "10ms"\nqueue-timeout = "500ms"\nconnect-timeout = "500ms"\n' + application("web")
    with service(FIRST, b"public"), serving(config) as site, site.connect() as client:
        client.sendall(b"GET / HTTP/1.1\r\n")
        until(lambda: site.get("/").status == 200, "the site")
        limits = resource.prlimit(site.balancer.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(site.balancer.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        client.sendall(b"Host: site\r\n\r\n")
        assert b"The balancer has run out" in client.recv(4096)
        resource.prlimit(site.balancer.pid, resource.RLIMIT_NOFILE, limits)
        assert site.get("/").body == b"public"
        assert "looked up" not in site.balancer.process.logged()


@pytest.mark.parametrize("answer", [NO_SUCH_NAME, SERVER_FAILURE, SILENCE])
def test_no_request_reaches_the_successor_of_a_stopped_service(dns, answer):
    dns.names, dns.otherwise = {"web": FIRST}, answer
    with serving('resolve-interval = "1h"\nhealth-interval = "100ms"\n' + application("web")) as site:
        with service(FIRST, b"public"):
            until(lambda: site.get("/").status == 200, "the site")
        until(lambda: site.balancer.replicas()["Server-1"]["state"] == "dead", "the failed checks")
        dns.names = {}

        def has_lost_the_address():
            assert site.get("/").status == 503
            return "has no address" in site.run("status")

        with service(FIRST, b"private"):
            until(has_lost_the_address, "the lookup")


def test_a_name_that_fails_loses_an_address_that_another_name_gains(dns):
    dns.names, dns.otherwise = {"web": FIRST, "admin": SECOND}, SERVER_FAILURE
    admin = '[app.admin]\nhost = "admin.example"\nreplica-address = "admin:8000"\n'
    with service(FIRST, b"page"), serving(QUICK + application("web") + admin) as site:
        until(lambda: site.get("/").status == 200, "the site")
        dns.names = {"admin": FIRST}
        statuses = lambda: [site.get("/", {"Host": host}).status for host in ["web.example", "admin.example"]]
        until(lambda: statuses() == [503, 200], "the address to change hands")


def test_the_former_address_of_an_authentication_service_approves_nothing(dns):
    dns.names = {"login": FIRST}
    private = '[app.private]\nhost = "private.example"\nREPLICA\nforward-auth = "http://login:8000/"\n'
    with service(FIRST, b"approved"), serving(application("login") + private) as site:
        until(lambda: site.get("/", {"Host": "private.example"}).status == 200, "an approval")
        dns.names = {}
        assert site.get("/", {"Host": "private.example"}).status >= 500


def test_a_redirect_to_a_replica_on_the_default_port_is_rewritten(dns):
    dns.names = {"web": FIRST}
    config = '[app.web]\nreplica-address = "http://web"\nroute = [{ path = "/own", request-header = "Host: web" }]'
    with running(Server((FIRST, 80), Echo)) as replica, serving(config) as site:
        replica.begun = []
        query = "?size=0&status=302&Location=http://web/in"
        location = lambda path, host: site.get(path + query, {"Host": host}).headers["Location"]
        assert location("/own", "shop.example") == location("/", "shop.example") == "/in"
        # A visitor who uses the same name can follow the URL.
        assert location("/", "web") == "http://web/in"
