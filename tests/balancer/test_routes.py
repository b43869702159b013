"""Tests the routes within an application, and the choices for the access log."""

import json

import pytest
from support.waiting import until

from balancer.routed import configured, origin, serving

ROUTES = r"""
[app.shop]
REPLICA
response-header = "X-App: shop"

[[app.shop.route]]
path = "=/robots.txt"
body = "User-agent: *"

[[app.shop.route]]
path = "/api"
method = "POST"
header = "Accept: json$"
request-header = "X-Route: api"
response-header = "X-Route: api"

[[app.shop.route]]
pattern = '^/old(.*)'
rewrite = "/new/$1?from=$1"

[[app.shop.route]]
pattern = '^/moved(.*)'
location = "/$1"

[[app.shop.route]]
path = ["/git", "/code/git"]
strip-path = true

[[app.shop.route]]
path = "/empty"
respond = 204

[[app.shop.route]]
path = "/login"
rate-limit = "1/h"

[[app.shop.route]]
path = "/stream"
response-timeout = "100ms"
"""


@pytest.fixture(scope="module")
def site():
    with serving(ROUTES) as running:
        yield running


def test_a_route_needs_all_its_conditions_and_adds_to_the_header_rules(site):
    accept = {"Accept": "application/JSON"}
    response = site.get("/api/users", accept, method="POST")
    assert (response.headers["X-App"], response.headers["X-Route"]) == ("shop", "api")
    assert json.loads(response.body)["headers"]["x-route"] == "api"
    for path, headers, method in [("/apiary", accept, "POST"), ("/api", {}, "POST"), ("/api", accept, "GET")]:
        assert "x-route" not in site.seen(path, headers, method=method)["headers"]


def test_a_route_answers_itself(site):
    assert site.get("/robots.txt").body == b"User-agent: *"
    assert site.seen("/robots.txt/more")["target"] == "/robots.txt/more"
    response = site.get("/empty")
    assert (response.status, response.headers["Content-Length"], response.headers["X-App"]) == (204, None, "shop")


def test_inserted_text_cannot_leave_its_place(site):
    assert site.seen("/olda%3F%26%0D%0A?x=1")["target"] == "/new/a%3F%26%0D%0A?from=a%3F%26%0D%0A&x=1"
    assert site.get("/old../secret").status == 400
    for path, location in [("/moved/evil.example", "/evil.example"), ("/moved%5Cevil.example", "/%5Cevil.example")]:
        response = site.get(path)
        assert (response.status, response.headers["Location"]) == (308, location)


def test_a_stripped_path_keeps_its_spelling(site):
    for path, target, prefix in [
        ("/git", "/", "/git"),
        ("/code/git/a%2Fb?c", "/a%2Fb?c", "/code/git"),
        ("/%67it/a", "/a", "/git"),
    ]:
        seen = site.seen(path)
        assert (seen["target"], seen["headers"]["x-forwarded-prefix"]) == (target, prefix)


def test_a_route_has_its_own_limits(site):
    assert [site.get(path).status for path in ["/login", "/login", "/other", "/other"]] == [200, 429, 200, 200]
    with pytest.raises(ConnectionResetError):
        site.get("/stream")


def test_a_route_leads_to_an_internal_application():
    with origin() as other:
        config = f"""
            [app.events]
            internal = true
            replica-address = "{other.address}"
            [app.shop]
            host = "shop.example"
            REPLICA
            [[app.shop.route]]
            path = "/events"
            app = "events"
        """
        with serving(config) as site:
            ports = [site.seen(path, {"Host": "shop.example"})["port"] for path in ["/events/1", "/"]]
            assert ports == [other.server_port, site.replica.server_port]
            assert site.get("/events", {"Host": "other.example"}).status == 404


def test_check_explains_a_request():
    with configured(ROUTES) as site:
        assert site.run("check", "--url", "http://a/oldest?x") == (
            "application: shop\nroute: 3\nresult: /new/est?from=est&x goes to the replicas\n"
        )
        assert "route: none" in site.run("check", "--url", "a/api")
        assert "route: 2" in site.run("check", "--url", "a/api", "--method", "post", "--header", "Accept: json")
        assert "status 400" in site.run("check", "--url", "a/..")


@pytest.mark.parametrize(
    ("route", "message"),
    [
        ('pattern = "("', "(line 6): [app.shop], route 1: invalid value"),
        ("path = []", "the list is empty"),
        ("allow = []", 'write allow = "all" or deny = "all"'),
        ('path = "/admin"', "it must begin with /shop"),
        ('path = "/shop/*.php"', "belongs in `pattern`"),
        ('rewrite = "/$1"', "a group that `pattern` does not have"),
        ("respond = 301", "needs a `location`"),
        ('app = "blog"', "there is no section [app.blog]"),
        ('app = "shop"\ndeny = "all"', "would bypass the access rules of shop"),
        ("replicas = 2", "move it above the first route"),
        ('basic-auth-file = "nowhere"', "cannot read"),
        ('[[app.shpo.route]]\ndeny = "all"', "only routes have this name"),
        ('[app.blog]\nREPLICA\nfastcgi-root = "/srv"', "needs replica-protocol"),
        ('[app.blog]\nworker-command = "a && b"', "no shell runs the command"),
        ('alow = "all"', "did you mean allow?"),
    ],
)
def test_check_reports_a_mistake_in_a_route(route, message):
    with configured(f'[app.shop]\nREPLICA\npath = "/shop"\n[[app.shop.route]]\n{route}\n') as site:
        assert message in site.run("check", status=2)


def test_the_log_has_the_chosen_fields_and_requests():
    config = """
        access-log = "access.log"
        access-log-format = "json"
        access-log-fields = ["status", "path", "request_id", "header:X-Tenant", "referer"]
        access-log-status = "400-599"
        [app.shop]
        REPLICA
        request-id = true
        [[app.shop.route]]
        path = "/quiet"
        log = false
    """
    with serving(config) as site:
        response = site.get("/", {"X-Request-Id": "forged"})
        assert json.loads(response.body)["headers"]["x-request-id"] == response.headers["X-Request-Id"] != "forged"
        site.get("/quiet?size=1&status=500")
        request_id = site.get("/loud?size=1&status=500", {"X-Tenant": 'a"b'}).headers["X-Request-Id"]
        log = site.folder / "access.log"
        until(lambda: log.read_text().endswith("\n"), "the line in the access log")
        expected = {"status": 500, "path": "/loud", "request_id": request_id, "x_tenant": 'a"b', "referer": None}
        assert json.loads(log.read_text()) == expected
