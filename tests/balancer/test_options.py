"""Tests that the balancer's options behave as documented, with a real application on gunicorn's default worker."""

import concurrent.futures
import contextlib
import http.client
import sys

import pytest
from support.browser import Browser
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer import configuration
from balancer.origin import Counted, Origin, static
from balancer.server import Balancer

APPLICATION = """
import os, time
print("hello on standard output", flush=True)

def app(environ, respond):
    if environ["PATH_INFO"] == "/slow":
        while not os.path.exists("finish"):
            time.sleep(0.02)
    respond("200 OK", [])
    return [f"{os.environ['VERSION']} {os.getppid()}".encode()]
"""


def gunicorn(version):
    command = f"'{sys.executable}' -m gunicorn --log-level warning --env VERSION={version}"
    return f'replica-command = "{command} --bind {{host}}:{{port}} app:app"'


def configured(*lines, **settings):
    return configuration.configured("\n".join(lines), files={"app.py": APPLICATION}, **settings)


def reload(balancer, *lines):
    (balancer.folder / "balancer.toml").write_text("\n".join(lines))
    status, body = balancer.json("POST", "/reload", port=balancer.admin)
    assert status == 200, body
    return body["message"]["held_back"]


def report(balancer):
    return balancer.json("GET", "/replicas", port=balancer.admin)[1]


def test_a_slow_request_finishes_on_a_worker_that_cannot_answer_checks():
    checks = ['health-path = "/"', 'health-interval = "100ms"', 'health-timeout = "500ms"']
    with (
        configured(gunicorn(1), "replicas = 2", *checks, health=()) as balancer,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        balancer.settled(2)
        slow = pool.submit(balancer.ask, "GET", "/slow")
        try:
            until(lambda: any(each["misses"] > 3 for each in balancer.replicas().values()), "checks fail")
            others = {balancer.ask("GET", "/") for _ in range(10)}
        finally:
            (balancer.folder / "finish").touch()
        assert slow.result()[0] == 200 and [status for status, _ in others - {slow.result()}] == [200], others
        balancer.settled(2)
        assert {each["id"] for each in balancer.replicas().values()} == {1, 2}
        assert balancer.process.logged().count("hello on standard output") == 2


def is_rolled_out(balancer):
    status, body = balancer.ask("GET", "/")
    assert status == 200, (status, body, report(balancer), balancer.process.logged())
    return not report(balancer)["held_back"]


def test_a_new_command_is_held_back_until_every_replica_runs_it():
    common = ["replicas = 2", 'drain-timeout = "1s"', 'health-path = "/"']
    with configured(gunicorn(1), *common) as balancer:
        balancer.settled(2)
        held = reload(balancer, gunicorn(2), 'tcp-keepalive = "7s"', 'stop-timeout = "2m"', *common)
        assert [each.split()[0] for each in held] == ["tcp-keepalive", "replica-command"], held
        balancer.upgrade()
        until(lambda: is_rolled_out(balancer), lambda: f"the rollout ends: {report(balancer)}")
        responses = {balancer.ask("GET", "/") for _ in range(20)}
        assert {body[0] for _, body in responses} == {"2"}, responses
        assert report(balancer)["failed"] == 0, report(balancer)
        balancer.settled(2)
        until(lambda: balancer.process.logged().count("hello on standard output") >= 4, "the output")
        log = balancer.process.logged()
        assert log.count("hello on standard output") == 4, (log, report(balancer))


@pytest.mark.parametrize("key", ["client-ip", "header:X-Session"])
def test_simultaneous_requests_of_one_client_go_to_one_replica(key):
    replicas = [Counted(wait=None) for _ in range(3)]
    with Balancer(*static(*replicas), "--key", key) as balancer, concurrent.futures.ThreadPoolExecutor(12) as pool:
        balancer.settled(3)
        for _ in range(12):
            pool.submit(balancer.ask, "GET", "/", headers={"X-Session": "a"})
        until(lambda: sum(each.in_hand for each in replicas) == 12, "all requests are in flight")
        for each in replicas:
            each.gate.set()
    assert sorted(each.got for each in replicas) == [0, 0, 12], key


def test_head_max_limits_requests_only_and_a_reload_reaches_open_connections():
    replica = Counted(answer=b"HTTP/1.1 200 OK\r\nSet-Cookie: %s\r\nContent-Length: 0\r\n\r\n" % (b"c" * 30_000))
    address = f'replica-address = "{replica.at}"'
    with (
        configured(address, 'head-max = "1kb"') as balancer,
        contextlib.closing(http.client.HTTPConnection(*balancer.http, timeout=WAIT_SECONDS_MAX)) as connection,
    ):
        balancer.settled(1)

        def status(length):
            connection.request("GET", "/" + "a" * length)
            response = connection.getresponse()
            response.read()
            return response.status

        assert status(900) == 200
        assert reload(balancer, address, 'head-max = "64kb"') == []
        assert status(65_000) == 200
        assert status(66_000) == 414


def test_timeouts_of_zero_do_not_expire():
    def serve(conn, head, rest):
        conn.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok")

    zeros = [f"--{name}-timeout=0" for name in ("head", "body", "connect", "response", "idle", "queue")]
    with Balancer("--replica-address", Origin(serve).at, *zeros) as balancer:
        balancer.settled(1)
        assert {balancer.ask("GET", "/") for _ in range(20)} == {(200, "ok")}


def test_the_admin_page_shows_failed_starts_and_counts_only_traffic():
    with configured("replica-command = \"sh -c 'exit 7'\"") as balancer, Browser() as browser:
        browser.ask("Page.navigate", url=f"http://{balancer.admin[0]}:{balancer.admin[1]}/")
        browser.until("/Server-1 failed to start .* exited with status 7/.test(document.body?.innerText)", "the reason")
        browser.picture("balancer-failed-starts.png")
        balancer.names()
        assert balancer.ask("GET", "/rm", port=balancer.admin)[0] == 405
        assert balancer.ask("GET", "/")[0] == 503
        counts = report(balancer)
        assert (counts["requests"], counts["failed"], balancer.metric("balancer_refused_total")) == (1, 1, 0), counts
        browser.until("/503\\s+1\\s/.test(document.getElementById('statuses').innerText)", "the status is counted")
        browser.until("document.getElementById('restarts').innerText > 0", "the restarts are counted")
        assert report(balancer)["statuses"] == {"503": 1}
        until(lambda: report(balancer)["clients"] == 0, "connections to the admin port are not clients")
