"""Failover and outages: the client behind a proxy that hangs or cannot reach the service."""

import asyncio
import concurrent.futures
import contextlib
import http.client
import json
import socket
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import ringwise
from ringwise import connection, status_requests, tasks

FAULTS = [502, 503, 504, "hang"]


class Handler(BaseHTTPRequestHandler):
    """Relays a request, unless the server's `fault` callback returns an error status, "hang" or "close" for it."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1

    def setup(self):
        super().setup()
        self.upstream = http.client.HTTPConnection(self.server.upstream)

    def finish(self):
        super().finish()
        self.upstream.close()

    def relay(self, body):
        fault = self.server.fault(self.path, body)
        if fault == "close":
            raise ConnectionAbortedError()
        if fault == "hang":
            self.server.is_over.wait()
            fault = 504
        if fault:
            return fault, b"<html>no upstream</html>"
        headers = {name: value for name, value in self.headers.items() if name != "Content-Length"}
        self.upstream.request(self.command, self.path, body, headers)
        response = self.upstream.getresponse()
        return response.status, response.read()

    def do_GET(self):
        status, answer = self.relay(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_POST = do_DELETE = do_PUT = do_GET

    def log_message(self, *_):
        pass

    def handle(self):
        with contextlib.suppress(ConnectionError):  # The client has given up.
            super().handle()


@pytest.fixture
def proxy(service, monkeypatch):
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.upstream, server.url = service.url.partition("://")[2], f"http://127.0.0.1:{server.server_port}"
    server.fault, server.is_over = lambda *_: None, threading.Event()
    server.handle_error = lambda *_: None
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    yield server
    server.is_over.set()
    server.shutdown()
    server.server_close()


def break_down(proxy, fault, monkeypatch):
    """Makes the proxy fail, and shortens the client's timeouts."""
    proxy.fault = lambda *_: fault
    for module, name in [
        (connection, "AWAY_SECONDS_MAX"),
        (ringwise.client, "FIRST_CONTACT_SECONDS_MAX"),
        (status_requests, "STATUS_SECONDS_MAX"),
    ]:
        monkeypatch.setattr(module, name, 0.1)
    if fault == "hang":
        monkeypatch.setattr(connection, "ANSWER_SECONDS_MIN", 0.1)


@pytest.mark.parametrize("fault", FAULTS)
def test_the_first_call_raises_if_the_proxy_fails(proxy, fault, monkeypatch):
    break_down(proxy, fault, monkeypatch)
    with pytest.raises(ringwise.NoServiceError, match="timed out" if fault == "hang" else f"status {fault}"):
        ringwise.Client(proxy.url).submit(abs, 1)


def test_cancelled_futures_ask_a_hanging_service_for_their_output_only_once(proxy, monkeypatch):
    monkeypatch.setattr(status_requests, "STATUS_SECONDS_MAX", 0.5)
    monkeypatch.setattr(status_requests, "STATUS_PAUSE_SECONDS", 3600)
    with ringwise.Client(proxy.url) as client:
        futures = [client.function(abs, delay=3600).submit(number) for number in range(3)]
        client.flush()
        client.cancel_all()
    asked = []
    proxy.fault = lambda path, _: path.startswith("/output/") and (asked.append(path) or "hang")
    assert [future.output for future in futures] == [""] * 3 and len(asked) <= 1


@pytest.mark.parametrize("fault", FAULTS)
def test_futures_fail_and_shutdown_returns(proxy, fault, monkeypatch):
    monkeypatch.setattr(tasks.Results, "wait_seconds_max", 0.1)
    client = ringwise.Client(proxy.url)
    accepted = client.function(abs, delay=3600).submit(1)
    client.flush()
    break_down(proxy, fault, monkeypatch)
    assert not accepted.running()
    futures = [accepted] + [client.submit(abs, number) for number in range(1500)]
    futures.append(client.submit(len, bytes(2 << 20)))
    client.shutdown()
    assert all(isinstance(future.exception(0), ringwise.NoServiceError) for future in futures)
    monkeypatch.undo()
    with contextlib.closing(connection.Connection(connection.Service(f"http://{proxy.upstream}", None))) as direct:
        assert direct.ask("DELETE", f"/task/{accepted.task_id}")[0] == 200


def test_a_call_survives_a_short_outage(proxy):
    faults = [502, None, 503, 504, None, 502]
    proxy.fault = lambda *_: faults.pop(0) if faults else None
    assert ringwise.Client(proxy.url).submit(abs, -1).result(60) == 1


def test_a_proxy_that_ends_long_polls_fails_no_task(proxy, monkeypatch):
    def fault(path, body):
        if path == "/results" and json.loads(body)["wait_s"] > 0:
            time.sleep(0.05)
            return 504
        return None

    proxy.fault = fault
    monkeypatch.setattr(connection, "AWAY_SECONDS_MAX", 0.2)
    assert ringwise.Client(proxy.url).function(abs, delay=0.6).submit(-1).result(60) == 1


@pytest.mark.parametrize("fault", [503, "hang"])
def test_the_client_fails_over_to_the_next_address(proxy, service, fault, monkeypatch):
    monkeypatch.setenv("RINGWISE_URL", f"{proxy.url}, {service.url}")
    client = ringwise.Client()
    assert client.submit(abs, -1).result(60) == 1
    monkeypatch.setattr(connection, "FAILOVER_SECONDS", 0.2)
    proxy.fault = lambda *_: fault
    assert list(client.map(abs, range(50), timeout=60)) == list(range(50))


def test_the_first_call_skips_an_address_that_refuses_connections(service):
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        client = ringwise.Client([f"127.0.0.1:{reserved.getsockname()[1]}", service.url])
        assert client.submit(abs, -1).result(60) == 1


def test_futures_and_maps_outlast_a_long_outage(proxy, monkeypatch):
    client = ringwise.Client(proxy.url)
    client.submit(abs, 0).result(60)
    monkeypatch.setattr(connection, "AWAY_SECONDS_MAX", 0)
    monkeypatch.setattr(connection, "PAUSE_SECONDS_MAX", 0.02)
    monkeypatch.setattr(ringwise.futures, "OUTAGE_CHECK_SECONDS", 0.02)
    proxy.fault = lambda path, _: 502 if path == "/results" else None
    accepted, results = client.submit(abs, -1), client.map(abs, [-2, -3])
    client.flush()
    proxy.fault = lambda *_: 502
    unsent = client.submit(str, accepted)
    for wait in (accepted.result, unsent.result, client.flush, lambda: next(results)):
        with pytest.raises(ringwise.NoServiceError):
            wait()
    proxy.fault = lambda *_: None
    assert (accepted.result(60), unsent.result(60)) == (1, "1")
    assert not concurrent.futures.wait(list(client._unfinished), 60).not_done
    assert list(results) == [2, 3]


def test_futures_outlast_an_outage_in_which_nothing_responds(proxy, monkeypatch):
    client = ringwise.Client(proxy.url)
    client.submit(abs, 0).result(60)
    monkeypatch.setattr(connection, "AWAY_SECONDS_MAX", 0)
    monkeypatch.setattr(connection, "PAUSE_SECONDS_MAX", 0.02)
    proxy.fault = lambda path, _: "close" if path == "/results" else None
    accepted = client.submit(abs, -1)
    client.flush()
    proxy.fault = lambda *_: "close"
    futures = [accepted, client.submit(abs, -2)]
    for future in futures:
        with pytest.raises(ringwise.NoServiceError):
            future.result()
    assert not any(future.done() for future in futures)
    proxy.fault = lambda *_: None
    assert [future.result(60) for future in futures] == [1, 2]


def test_an_id_can_be_looked_up_as_soon_as_the_program_has_it(proxy, service):
    faults = [503] * 4
    proxy.fault = lambda path, _: faults.pop() if path == "/execute_function" and faults else None
    with ringwise.Client(proxy.url) as client:
        task_id = client.submit(abs, -1).task_id
        with urllib.request.urlopen(f"{service.url}/status/{task_id}") as response:
            assert json.load(response)["task_id"] == task_id


def test_the_id_is_none_while_submissions_are_stalled(proxy, monkeypatch):
    monkeypatch.setattr(tasks, "STALL_SECONDS_MAX", 0.1)
    proxy.fault = lambda path, _: 503 if path.startswith("/execute") else None
    with ringwise.Client(proxy.url) as client:
        futures = [client.submit(abs, number) for number in range(100)]
        assert {future.task_id for future in futures} == {None}
        proxy.fault = lambda *_: None
    assert len({future.task_id for future in futures}) == 100


def test_a_future_of_another_client_can_be_passed_on_before_its_call_has_arrived(proxy):
    lookups = []

    def fault(path, _):
        if path == "/results":
            lookups.append(path)
        return 503 if path == "/execute_function" and len(lookups) < 2 else None

    proxy.fault = fault
    with ringwise.Client(proxy.url) as client:
        assert ringwise.Client(proxy.url).submit(str, client.submit(abs, -1)).result(60) == "1"


@pytest.mark.parametrize("fault", [503, "hang"])
def test_every_wait_honours_its_timeout(proxy, fault, monkeypatch):
    client = ringwise.Client(proxy.url)
    submitted = client.submit(bytes, 2_000_000)
    submitted.result(60)
    large = client.future(submitted.task_id)
    assert large.exception(60) is None
    client.map(abs, [1], name="timed")
    group = client.group("timed")
    monkeypatch.setattr(connection, "DEADLINE_SECONDS_MIN", 0)
    proxy.fault = lambda *_: fault
    # A wait that ignored its timeout would end with NoServiceError instead.
    for wait in (
        large.result,
        group.results,
        lambda seconds: list(ringwise.Client(proxy.url).map(abs, [1], timeout=seconds)),
        lambda seconds: list(client.map(len, [bytes(2 << 20)], timeout=seconds)),
        lambda seconds: client.map(abs, [1], name="timed", timeout=seconds),
    ):
        with pytest.raises(concurrent.futures.TimeoutError):
            wait(0.05)
    with pytest.raises(asyncio.TimeoutError):
        asyncio.run(asyncio.wait_for(large, 0.05))
    proxy.fault = lambda *_: None
    proxy.is_over.set()
    assert large.result(60) == bytes(2_000_000) and list(group) == [1]
