"""Tests NTLM and Negotiate, which log in a connection to a replica instead of a request."""

import contextlib
import http.client
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import http2 as h2
from support.certificates import Authority
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.configuration import configured
from balancer.manual_replica import connect, proxied
from balancer.origin import Counted, Origin, read_head, static
from balancer.other_proxies import nginx
from balancer.server import Balancer

CA = Authority()
PAIR = CA.issue("server")
NOBODY = (401, "")


class Intranet(Origin):
    """`SCHEME begin USER` followed by `SCHEME end USER` logs in a connection, as does `SCHEME ticket USER` alone. The
    body of a response is the connection's user. `open` holds the user of each connection."""

    def __init__(self, challenge="Basic realm=a, NTLM"):
        self.challenge, self.open = challenge, {}
        super().__init__(self.respond)

    def respond(self, conn, head, _):
        self.open[conn], begun = "", None
        try:
            while head:
                fields = dict(line.split(": ", 1) for line in head.decode().lower().split("\r\n")[1:])
                _, step, user = fields.get("authorization", "- - -").split()
                if step == "begin":
                    self.open[conn], begun = "", user
                elif step == "ticket" or (step, user) == ("end", begun):
                    self.open[conn] = user
                user = self.open[conn]
                if head.startswith(b"GET /close "):
                    return
                status = "200 OK" if user else f"401 Unauthorized\r\nWWW-Authenticate: {self.challenge}"
                conn.sendall(f"HTTP/1.1 {status}\r\nContent-Length: {len(user)}\r\n\r\n{user}".encode())
                head, *_ = read_head(conn) or [None]
        finally:
            del self.open[conn]

    def users(self):
        return sorted(filter(None, list(self.open.values())))


class Visitor(contextlib.closing):
    """One HTTP/1.1 connection."""

    def __init__(self, where, context=None):
        super().__init__(http.client.HTTPConnection(*where, timeout=WAIT_SECONDS_MAX))
        if context:
            self.thing = http.client.HTTPSConnection(*where, timeout=WAIT_SECONDS_MAX, context=context)

    def __enter__(self):
        return self

    def get(self, credentials=None, path="/", **headers):
        self.thing.request("GET", path, headers={**headers, **({"Authorization": credentials} if credentials else {})})
        response = self.thing.getresponse()
        return response.status, response.read().decode()


def get_over(client):
    """Returns a function like `Visitor.get` for an HTTP/2 connection."""

    def get(credentials=None):
        # The balancer does not keep the stream of a request with a head as large as that of a Kerberos ticket.
        fields = [("authorization", credentials), ("padding", "a" * 6000)] if credentials else []
        message = client.message(client.request(fields=fields))
        return int(message.heads[0][":status"]), message.body.decode()

    return get


def log_in(get, user, scheme="NTLM"):
    assert get(f"{scheme} begin {user}") == NOBODY
    assert get(f"{scheme} end {user}") == get() == (200, user)


def check_strangers(where):
    for _ in range(20):
        with Visitor(where) as stranger:
            assert stranger.get() == NOBODY


@pytest.mark.parametrize("scheme", ["NTLM", "ntlm", "Negotiate", "nEGOTIATE"])
def test_strangers_do_not_inherit_a_login_as_with_nginx(scheme, tmp_path):
    # Only the request shows that this connection is logged in.
    intranet = Intranet(challenge="Basic")
    with Balancer(*static(intranet), "--cores", "0") as balancer:
        for where in (balancer.http, nginx(tmp_path, f"http://{intranet.at}", "proxy_set_header Connection close;")):
            with Visitor(where) as ada:
                assert ada.get(f"{scheme} ticket ada") == (200, "ada")
                check_strangers(where)
            until(lambda: not intranet.users(), "the login to end with the visitor's connection")


def test_each_visitor_keeps_a_login_on_several_cores_and_replicas():
    intranets = [Intranet(), Intranet(), Intranet()]
    options = [*static(*intranets), *PAIR.server_options(), "--tls-port", "0", "--cores", "0-3"]
    with Balancer(*options, env={"RINGWISE_TEST_CPUS": "4"}) as balancer:
        balancer.settled(3)
        secure = ("localhost", int(balancer.keys["tls"].rsplit(":", 1)[1]))

        def visit(number):
            with (
                Visitor(balancer.http) as plain,
                Visitor(secure, ssl.create_default_context(cafile=CA.cert)) as encrypted,
                connect(balancer) as client,
            ):
                gets = {f"plain{number}": plain.get, f"tls{number}": encrypted.get, f"h2{number}": get_over(client)}
                for user, get in gets.items():
                    assert get() == NOBODY
                    log_in(get, user)
                check_strangers(balancer.http)
                for user, get in [*gets.items()] * 5:
                    assert get() == (200, user)

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(visit, range(12)))
        until(lambda: not any(intranet.open for intranet in intranets), "the private connections to end")


def test_a_retried_login_is_private_too():
    broken, intranet = Origin(lambda *_: None), Intranet(challenge="Basic")
    with Balancer(*static(broken, intranet), "--cores", "0") as balancer:
        balancer.settled(2)
        for _ in range(10):
            with Visitor(balancer.http) as ada:
                assert ada.get("Negotiate ticket ada") == ada.get() == (200, "ada")
                check_strangers(balancer.http)
                assert ada.get(path="/close")[0] == 502
                assert ada.get() == NOBODY


def test_the_oldest_login_ends_at_the_limit_and_all_end_with_their_replica():
    intranet, other = Intranet(), Intranet()
    text = 'cores = "0"\nreplica-max = 2\n[app.site]\nreplica-address = "{}"\n'
    with configured(text.format(intranet.at)) as balancer, contextlib.ExitStack() as stack:
        visitors = {user: stack.enter_context(Visitor(balancer.http)) for user in "abc"}
        for user, visitor in visitors.items():
            log_in(visitor.get, user)
        until(lambda: intranet.users() == ["b", "c"], "the oldest login to end")
        assert visitors["b"].get() == (200, "b")
        assert visitors["a"].get() == NOBODY
        (balancer.folder / "balancer.toml").write_text(text.format(other.at))
        assert balancer.ask("POST", "/reload", port=balancer.admin)[0] == 200
        until(lambda: not intranet.open, "the connections to the old replica to end")
        log_in(visitors["b"].get, "b")


@pytest.mark.parametrize("further", [[], ["--request-header=-X-Forwarded-For"]], ids=["passed", "removed"])
def test_visitors_behind_a_proxy_and_credentials_from_a_rule_are_kept_apart(further):
    rule = ["--request-header", "~Authorization: ^Other -> NTLM", *further]
    options = [*static(Intranet(challenge="Basic")), *rule, "--trusted-proxy", "127.0.0.1"]
    with Balancer(*options) as balancer, Visitor(balancer.http) as proxy:
        ada, bob = ({"X-Forwarded-For": f"192.0.2.{number}"} for number in (1, 2))
        assert proxy.get("Other ticket ada", **ada) == (200, "ada")
        assert proxy.get(**bob) == NOBODY
        assert proxy.get(**ada) == (200, "ada")


def test_strangers_do_not_inherit_a_login_at_the_authentication_service():
    options = [*static(Counted()), "--forward-auth", f"http://{Intranet().at}/", "--cores", "0"]
    with Balancer(*options) as balancer, Visitor(balancer.http) as ada:
        assert ada.get("Negotiate ticket ada") == (200, "ok")
        check_strangers(balancer.http)


def test_a_login_gets_its_own_connection_to_an_http2_replica():
    with proxied("--replica-protocol", "http2", "--cores", "0") as (ada, balancer, replica), connect(balancer) as bob:

        def exchange(client, fields, peer=None):
            stream = client.request(fields=fields)
            peer = peer or replica.accept_http2()
            request = peer.expect(h2.HEADERS)
            assert request.payload.get("authorization") == dict(fields).get("authorization")
            peer.send_headers(request.stream, [(":status", "200")])
            assert client.status(stream) == 200
            return peer

        private = exchange(ada, [("authorization", "Negotiate ticket")])
        exchange(bob, [])
        exchange(ada, [], private)
        exchange(bob, [("authorization", "Negotiate other")])
