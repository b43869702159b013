"""Tests address lists, basic authentication and forward authentication."""

import base64
import hashlib
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.certificates import openssl
from support.waiting import until

from balancer.routed import Echo, origin, serving

# The hash of "secret" with the lowest cost.
BCRYPT = "$2y$04$vpqZUVZXHKcaPu9WGbECKeeaTVYMAZq9BKx9R44BmzutlFjlJBMJ2"

SPELLINGS = [
    "/admin",
    "/admin/",
    "/%61dmin",
    "//admin",
    "/./admin",
    "/public/../admin",
    "/public/%2e%2e/admin",
    "/public%2f..%2fadmin",
    "/public/..;/admin",
    "/public\\..\\admin",
    "/admin/../public",
    "/admin%2f..%2fpublic",
    "/admin;x",
    "/admin%23x",
    "/admin\\x",
    "/ADMIN",
    "/admin/logo.png",
    "http://localhost/admin",
    "/metrics/",
    "/dump%0A%FF.SQL",
    "/api/admin",
]


def login(user, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def test_no_spelling_and_no_earlier_route_evades_an_address_list():
    config = r"""
        [app.shop]
        REPLICA
        [[app.shop.route]]
        pattern = '\.png$'
        response-header = "Cache-Control: max-age=60"
        [[app.shop.route]]
        path = "=/admin/health"
        allow = "all"
        [[app.shop.route]]
        path = ["/admin", "=/metrics"]
        allow = "127.0.0.2/31"
        deny = "127.0.0.3"
        [[app.shop.route]]
        pattern = '^/dump.*\.sql$'
        deny = "all"
        [[app.shop.route]]
        path = "/api"
        strip-path = true
        [[app.shop.route]]
        method = "PUT"
        deny = "all"
    """
    with serving(config) as site:
        assert {path: site.get(path, {"X-Forwarded-For": "127.0.0.2"}).status for path in SPELLINGS} == dict.fromkeys(
            SPELLINGS, 403
        )
        assert site.get("/", method="put").status == 403
        assert site.replica.begun == []
        assert [site.get("/admin", source=f"127.0.0.{last}").status for last in (2, 3)] == [200, 403]
        assert [site.get(path).status for path in ["/admin/health", "/administration", "/a%2Fb;c/../d"]] == [200] * 3


def test_an_exception_from_a_password_covers_only_its_own_path():
    config = '[app.shop]\nREPLICA\nbasic-auth-file = "users"\n[[app.shop.route]]\npath = ["/public", "/café"]\nbasic-auth-file = ""'
    with serving(config) as site:
        assert [site.get(path).status for path in ["/public/a%20b", "/caf%C3%A9/a+b"]] == [200, 200]
        for path in ["/", "/PUBLIC", "/public%2Fx", "/public/../x", "/public/..;/x", "/x/../public"]:
            assert site.get(path).status == 401, path


def test_passwords_of_each_scheme_are_checked_against_the_current_file():
    long = "a pass:word of more than sixteen bytes, für dich"
    hashes = {
        "anna": openssl("passwd", "-apr1", long).decode().strip(),
        "bert": openssl("passwd", "-1", "secret").decode().strip(),
        "cleo": "{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()).decode(),
        "dora": BCRYPT,
        "emil": "secret",
    }
    with serving('[app.shop]\nREPLICA\nbasic-auth-file = "users"') as site:
        assert site.get("/", login("anna", long)).status == 500
        assert "cannot read" in site.run("status") and "cannot read" in site.run("reload")
        site.write(
            "users", "\ufeff# staff\r\n\r\n" + "".join(f"{user}:{text}:comment\r\n" for user, text in hashes.items())
        )
        assert "(line 7): the password of emil is not hashed" in site.run("check", status=2)
        response = site.get("/")
        assert (response.status, response.headers["WWW-Authenticate"]) == (401, 'Basic realm="shop", charset="UTF-8"')
        for user, password in [("anna", long), ("bert", "secret"), ("cleo", "secret"), ("dora", "secret")]:
            assert site.get("/", login(user, password + "x")).status == 401
            seen = site.seen(
                "/", {**login(user, password), "X-Forwarded-User": "root"}, method="POST", body=b"x" * 100_000
            )
            assert seen["headers"]["x-forwarded-user"] == user
        assert [site.get("/", login(user, "secret")).status for user in ["nobody", "emil"]] == [401, 500]
        with ThreadPoolExecutor(20) as pool:
            statuses = pool.map(
                lambda number: site.get("/", login("dora", ["secret", number][number % 2])).status, range(100)
            )
            assert list(statuses) == [200, 401] * 50
        site.write("users", f"anna:{hashes['anna']}\n")
        until(lambda: site.get("/", login("dora", "secret")).status == 401, "the removed user to be refused")


def test_password_files_are_decoded_without_guessing():
    text = f"# für alle\njörg:{BCRYPT}\n"
    with serving('[app.shop]\nREPLICA\nbasic-auth-file = "users"') as site:
        for encoding, line in [("latin-1", 2), ("utf-16-be", 1)]:
            (site.folder / "users").write_text(text, encoding)
            assert f"(line {line}): the text is not UTF-8; save it as UTF-8" in site.run("check", status=2)
        (site.folder / "users").write_bytes(
            f"jörg:{BCRYPT}\n".encode("latin-1") + f"bob:{BCRYPT}\n".encode("utf-8-sig")
        )
        assert site.get("/", login("bob", "secret")).status == 200
        (site.folder / "users").write_text(text, "utf-16")
        assert site.get("/", login("jörg", "secret")).status == 200
        (site.folder / "users").write_text(text.replace("jörg", "anna"), "latin-1")
        assert site.get("/", login("anna", "secret")).status == 200


def test_sha_crypt_hashes_of_openssl_are_checked_within_their_bounds():
    inputs = [("salt", "secret"), ("rounds=1000$a_b", "für:dich" * 20), ("rounds=1001$" + "s" * 20, "x")]
    users = [(word, openssl("passwd", kind, "-salt", salt, word)) for kind in ["-5", "-6"] for salt, word in inputs]
    with serving('[app.shop]\nREPLICA\nbasic-auth-file = "users"') as site:
        site.write("users", b"".join(b"%d:%s" % (user, text) for user, (_, text) in enumerate(users)))
        site.run("check")
        for user, (word, _) in enumerate(users):
            statuses = [site.get("/", login(user, each)).status for each in [word, word[:-1], word + "x" * 5000]]
            assert statuses == [200, 401, 401], user
        text = users[1][1]
        for wrong in [text[:-2], *(text.replace(b"1000", count, 1) for count in [b"999", b"1000001", b"-1"])]:
            site.write("users", b"anna:" + wrong)
            assert "1,000,000 rounds" in site.run("check", status=2)
            assert site.get("/", login("anna", "x")).status == 500


class TokenExchange(Echo):
    def do_GET(self):
        self.server.begun.append(self.headers)
        self.send(200, b"", {"Authorization": "Bearer service"})


def test_a_service_gets_the_credentials_that_it_replaces():
    names = ["Authorization", "Proxy-Authorization", "Cookie", "X-Api-Key", "Content-Type", "Date", "Origin"]
    sent = {name: f"client's {name}" for name in names}
    with origin(TokenExchange) as service:
        rules = f'forward-auth = "http://{service.address}/"\nforward-auth-headers = ["Authorization", "Cookie"]'
        with serving(f"[app.shop]\nREPLICA\n{rules}") as site:
            headers = {**sent, "Host": "shop.example:81", "X-Real-IP": "forged", "X-Forwarded-Port": "1"}
            seen = site.seen("/", headers, method="POST", body=b"x")["headers"]
    assert (seen["authorization"], seen.get("cookie"), seen.get("proxy-authorization")) == (
        "Bearer service",
        None,
        None,
    )
    for name, value in {**sent, "X-Real-IP": "127.0.0.1", "X-Forwarded-Port": "81"}.items():
        assert service.begun[0].get_all(name) == [value]


class Service(Echo):
    def do_GET(self):
        self.server.begun.append(self.headers)
        if self.headers["Cookie"] == "session=anna":
            self.send(200, b"", {"Remote-User": "anna", "Set-Cookie": "session=renewed", "X-Other": "1"})
        else:
            self.send(302, b"log in", {"Location": "https://login.example/"})


@pytest.mark.parametrize("option", ["--http1.1", "--http2-prior-knowledge"])
def test_a_service_approves_each_request(option):
    with origin(Service) as service:
        config = f"""
            [app.shop]
            REPLICA
            forward-auth = "http://{service.address}/verify"
            forward-auth-headers = ["Remote-User", "Remote-Groups"]
            [[app.shop.route]]
            path = "/public"
            forward-auth = ""
        """
        with serving(config) as site:
            forged = {
                "Remote-User": "root",
                "Remote_Groups": "admins",
                "X-Original-URL": "/public",
                "X-Forwarded-Uri": "/public",
            }
            assert site.get("/admin/../cart").status == 400
            refusal = site.get("/%63art?x=1", forged, method="POST")
            assert (refusal.status, refusal.headers["Location"], refusal.body) == (
                302,
                "https://login.example/",
                b"log in",
            )
            [asked] = service.begun
            assert (asked.get_all("X-Forwarded-Uri"), asked["X-Forwarded-Method"], asked["Remote-User"]) == (
                ["/cart?x=1"],
                "POST",
                None,
            )
            assert asked.get_all("X-Original-URL") == [f"{site.balancer.site}/cart?x=1"]

            headers = [word for name, value in forged.items() for word in ("-H", f"{name}: {value}")]
            head, _, body = site.curl("/cart", option, "-i", "-b", "session=anna", "-d", "apples", *headers).partition(
                b"\r\n\r\n"
            )
            seen = json.loads(body)
            assert b"session=renewed" in head and seen["digest"] == hashlib.sha256(b"apples").hexdigest()
            assert {name: value for name, value in seen["headers"].items() if "remote" in name or "other" in name} == {
                "remote-user": "anna"
            }
            assert "remote-user" not in site.seen("/public", forged)["headers"]

            site.configure(config.replace(service.address, "127.0.0.1:1"))
            site.run("reload")
            failure = site.get("/cart", {"Cookie": "session=anna"})
            assert failure.status == 502 and b"127.0.0.1" not in failure.body


def test_a_denied_path_can_look_missing_in_every_spelling():
    with serving('[app.shop]\nREPLICA\n[[app.shop.route]]\npath = "/data"\ndeny = "all"\nrespond = 404') as site:
        assert site.get("/data/a").status == 404
        assert site.get("/DATA/a").status in {403, 404} and site.replica.begun == []
