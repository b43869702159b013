"""Tests who may change a balancer, the log of changes, and what a read-only token shows."""

import json
import subprocess

import pytest
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.configuration import READERS, SHOP, TOKENS, with_tokens
from balancer.server import demo_replicas

NOBODY = 65534
CHANGES = ["POST /add", "GET /add", "DELETE /rm", "POST /kill?hostname=none", "POST /reload"]
ORDERS = [f"POST /apps/shop/{order}" for order in ["deploy", "rollback", "promote", "abort", "scale?replicas=0"]]
PROXIED = ("-H", "X-Forwarded-For: 127.0.0.1")


def ask(balancer, request, *options, token=None, user=None, port="admin"):
    """Returns the status and the body of a response."""
    method, path = request.split()
    command = ["curl", "-qs", "--noproxy", "*", "-w", "%{http_code}", "-X", method, *options]
    command += ["-H", f"Authorization: Bearer {token}"] if token else []
    command += [f"http://{balancer.keys[port]}{path}"]
    text = subprocess.check_output(command, user=user, text=True, timeout=WAIT_SECONDS_MAX)
    return int(text[-3:]), text[:-3]


def selecting(*names):
    return "-H", "Content-Type: application/json", "-d", json.dumps({"n": len(names), "hostnames": names})


def logged_changes(balancer):
    lines = balancer.process.logged().splitlines()
    return [line.split(" change ", 1)[1] for line in lines if " change " in line]


def test_changes_are_logged_with_their_sender():
    with with_tokens(TOKENS) as balancer:
        assert ask(balancer, "POST /add", *selecting("web"), token="sesame", port="http")[0] == 200
        assert ask(balancer, "GET /rep", token="sesame")[0] == 200
        assert ask(balancer, "DELETE /rm", *selecting("web"), token="ann:sesame")[0] == 200
        assert ask(balancer, "POST /reload", token="unnamed")[0] == 200
        assert ask(balancer, "DELETE /rm", *selecting('a"\nforged\x1b'))[0] == 400
        web = 'by the token of "ann" from 127.0.0.1, with n = 1 and hostnames = ["web"]'
        own = '"DELETE /rm" by the balancer\'s user or root'
        assert logged_changes(balancer) == [
            f'requested: "POST /add" {web}',
            f'requested: "DELETE /rm" {web}',
            'requested: "POST /reload" by a token without a name from 127.0.0.1',
            f"requested: {own}, with n = 1 and hostnames = " + r'["a\"\nforged\u{1b}"]',
            f"failed with status 400: {own}",
        ], logged_changes(balancer)
        assert "sesame" not in balancer.process.logged()


def test_a_local_proxy_does_not_pass_on_its_own_user():
    for configuration, status in [(demo_replicas(), 403), (TOKENS + demo_replicas(), 401), (SHOP, 403)]:
        with with_tokens('trusted-proxy = "127.0.0.1"\n' + configuration) as balancer:
            assert ask(balancer, "POST /reload", *PROXIED)[0] == status, configuration
            assert ask(balancer, "POST /reload")[0] == 200


def test_read_only_token_shows_no_commands_or_output():
    broken = '[app.broken]\nhost = "broken.example"\nreplica-command = "sh -c \'echo private-output\' private-word"\n'
    with with_tokens(READERS + SHOP + broken) as balancer:
        until(lambda: "private-output" in ask(balancer, "GET /apps/broken/logs", token="sesame")[1], "the output")
        assert ask(balancer, "POST /apps/broken/deploy", token="sesame")[0] == 422
        assert "private-word" in ask(balancer, "GET /apps", token="sesame")[1]
        assert ask(balancer, "GET /apps/broken/logs", token="reader")[0] == 403
        for path in ["/", "/apps", "/apps/broken", "/replicas", "/rep", "/distribution", "/certificates", "/metrics"]:
            status, text = ask(balancer, f"GET {path}?app=broken", token="reader")
            assert status == 200 and "private-" not in text, (path, status, text)


def test_problems_show_commands_only_to_operators(tmp_path):
    with with_tokens(READERS + demo_replicas()) as balancer:
        file = balancer.folder / "balancer.toml"
        file.write_text(file.read_text().replace(" replica --port", " private-word --port"))
        assert ask(balancer, "POST /reload", token="sesame")[0] == 200
        text = ask(balancer, "GET /replicas", token="reader")[1]
        assert "replica-command stays" in text and "private-" not in text and "--port" not in text, text
    # This file passes the check at start-up, but cannot be executed.
    program = tmp_path / "private-program"
    program.write_text("#!/no/such/interpreter\n")
    program.chmod(0o700)
    with with_tokens(READERS + f'replica-command = "{program}"\n') as balancer:
        for path, token in [("/healthz", None), ("/healthz", "reader"), ("/replicas", "reader")]:
            until(lambda path=path: "private-" in ask(balancer, f"GET {path}", token="sesame")[1], "the problem")
            text = ask(balancer, f"GET {path}", token=token)[1]
            assert "private-" not in text and "could not be started" in text, text


@pytest.mark.root
def test_other_local_users_need_a_token():
    for configuration, status in [(SHOP, 403), (TOKENS + SHOP, 401)]:
        with with_tokens(configuration) as balancer:
            for request in [*CHANGES, *ORDERS, "GET /apps", "GET /apps/shop", "GET /apps/shop/logs"]:
                answer = ask(balancer, request, user=NOBODY)
                assert answer[0] == status and "the balancer's user" in answer[1], (request, answer)
            assert logged_changes(balancer) == []
            assert ask(balancer, "GET /metrics", user=NOBODY)[0] == 200
            assert ask(balancer, "POST /reload")[0] == 200
    with with_tokens(TOKENS) as balancer:
        for version in ["--http1.1", "--http2-prior-knowledge"]:
            for request in CHANGES[:3]:
                assert ask(balancer, request, version, user=NOBODY, port="http")[0] == 403, request
            assert ask(balancer, "POST /add", version, port="http")[0] == 400
        assert ask(balancer, "POST /reload", user=NOBODY, token="sesame")[0] == 200
    for configuration in ["", demo_replicas()]:
        with with_tokens(configuration) as balancer:
            assert {ask(balancer, request, user=NOBODY)[0] for request in CHANGES} == {403}
            assert ask(balancer, "GET /rep", user=NOBODY)[0] == 200
            assert ask(balancer, "POST /add", *selecting("web"))[0] == 200
