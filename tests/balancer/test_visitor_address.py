"""Tests which header decides a visitor's address behind a trusted proxy, and what an unknown visitor may do."""

import pytest

from balancer.other_proxies import nginx
from balancer.routed import Echo, configured, fetch, origin, serving

INSIDER, OUTSIDER = "10.0.0.7", "203.0.113.9"
UNTRUSTED = "127.0.1.9"
HEADERS = ["X-Forwarded-For", "X-Real-IP", "CF-Connecting-IP", "Forwarded"]
CONFIG = f"""
trusted-proxy = "127.0.0.0/24"
[app.site]
REPLICA
request-header = ["X-Visitor: {{client-ip}}", "X-Chain: {{forwarded-for}}"]
route = [
    {{ path = "/allow", allow = ["127.0.0.0/24", "10.0.0.0/8"] }},
    {{ path = "/all", allow = "all" }},
    {{ path = "/deny", deny = "{OUTSIDER}" }},
    {{ path = "/limited", rate-limit = "1/h", rate-limit-exempt = "127.0.0.0/8" }},
]
[app.closed]
path = "/closed"
REPLICA
maintenance = true
maintenance-allow = "127.0.0.0/8"
"""


def reports(addresses):
    return {name: f"for={address}" if name == "Forwarded" else address for name, address in addresses.items()}


@pytest.mark.parametrize("chosen", HEADERS)
def test_only_the_chosen_header_decides(chosen, tmp_path):
    option = [] if chosen == "X-Forwarded-For" else ["--client-ip-from", chosen]
    with serving(CONFIG, *option) as site:
        rules = f"set_real_ip_from 127.0.0.0/24; real_ip_header {chosen}; allow 10.0.0.0/8; deny all;"
        servers = [site.balancer.http]
        if chosen != "Forwarded":
            servers.append(nginx(tmp_path, f"http://{site.replica.address}", rules))
        forged = {name: INSIDER for name in HEADERS if name != chosen}
        for server in servers:
            for addresses, source, status in [
                (dict.fromkeys(HEADERS, OUTSIDER) | {chosen: INSIDER}, "127.0.0.1", 200),
                (forged | {chosen: OUTSIDER}, "127.0.0.1", 403),
                (forged, "127.0.0.1", 403),
                ({chosen: INSIDER}, UNTRUSTED, 403),
            ]:
                assert fetch(server, "/allow", reports(addresses), source=source).status == status, (server, addresses)
        seen = site.seen("/", reports(forged | {chosen: OUTSIDER}))["headers"]
        assert seen["x-visitor"] == OUTSIDER
        assert seen["x-forwarded-for"] == seen["x-chain"] == f"{OUTSIDER}, 127.0.0.1"
        if option:
            assert INSIDER not in seen.get("x-real-ip", "") + seen.get("forwarded", "")
        spellings = reports({chosen: INSIDER, chosen.replace("-", "_"): INSIDER})
        assert INSIDER not in str(site.seen("/", spellings, source=UNTRUSTED))
        if "-" in chosen:
            assert INSIDER not in str(site.seen("/", {chosen.replace("-", "_"): INSIDER}))


@pytest.mark.parametrize(
    "headers",
    [{}, {"X-Real-IP": OUTSIDER}, {"CF-Connecting-IP": OUTSIDER}, {"X-Forwarded-For": "unknown, 127.0.0.2"}],
    ids=["nothing", "x-real-ip", "cdn", "invalid"],
)
def test_an_unknown_visitor_gets_none_of_the_proxys_rights(headers):
    with serving(CONFIG) as site:
        refusal = site.get("/allow", headers)
        assert refusal.status == 403 and b"client-ip-from" in refusal.body
        assert site.get("/all", headers).status == 200
        assert site.get("/closed", headers).status == 503
        assert [site.get("/limited", headers).status for _ in range(2)] == [200, 429]
        # A request without any forwarding header may be the proxy's health check.
        assert site.get("/deny", headers).status == (403 if headers else 200)
        assert site.seen("/", headers)["headers"]["x-visitor"] == ("0.0.0.0" if headers else "127.0.0.1")
        for path in ["/allow", "/closed", "/limited"]:
            assert site.get(path, {"X-Forwarded-For": "127.0.0.1"}).status == 200


def test_a_header_with_a_single_value_is_not_searched_past_a_trusted_proxy(tmp_path):
    with serving(CONFIG, "--client-ip-from", "X-Real-IP") as site:
        rules = "set_real_ip_from 127.0.0.0/24; allow 10.0.0.0/8; deny all;"
        for server in [site.balancer.http, nginx(tmp_path, f"http://{site.replica.address}", rules)]:
            assert fetch(server, "/allow", {"X-Real-IP": f"{INSIDER}, 127.0.0.2"}).status == 403
            assert fetch(server, "/allow", {"X-Real-IP": f"{OUTSIDER}, {INSIDER}"}).status == 200


def test_an_outsider_in_x_real_ip_does_not_pass_for_the_proxy_as_in_nginx(tmp_path):
    with serving(CONFIG) as site:
        rules = "set_real_ip_from 127.0.0.0/24; allow 127.0.0.0/24; allow 10.0.0.0/8; deny all;"
        for server in [site.balancer.http, nginx(tmp_path, f"http://{site.replica.address}", rules)]:
            assert fetch(server, "/allow", {"X-Real-IP": OUTSIDER}).status == 403
            assert fetch(server, "/allow", {"X-Real-IP": INSIDER, "X-Forwarded-For": INSIDER}).status == 200


class Refusing(Echo):
    """An authentication service that shows the visitor's address on its login page."""

    def do_GET(self):
        self.send(401, self.headers["X-Forwarded-For"].encode(), {})


def test_an_authentication_service_does_not_take_an_unknown_visitor_for_the_proxy():
    with origin(Refusing) as service:
        config = f'trusted-proxy = "127.0.0.1"\n[app.site]\nREPLICA\nforward-auth = "http://{service.address}/"'
        with serving(config) as site:
            assert site.get("/").body == b"0.0.0.0"
            assert site.get("/", {"X-Forwarded-For": OUTSIDER}).body == OUTSIDER.encode()


def test_a_visitor_in_the_chosen_header_is_no_operator():
    with serving(CONFIG, "--client-ip-from", "CF-Connecting-IP") as site:
        reload = lambda headers: site.balancer.ask("POST", "/reload", headers=headers, port=site.balancer.admin)[0]
        assert (reload({"CF-Connecting-IP": OUTSIDER}), reload({})) == (403, 200)


@pytest.mark.parametrize(("value", "error"), [("X-Real-IP", "needs"), ("X Real", "neither a header name")])
def test_an_unusable_source_is_refused(value, error):
    with configured(f'client-ip-from = "{value}"\n[app.site]\nREPLICA') as site:
        assert error in site.run("serve", "--port", "0", "--admin-port", "0", status=2)
