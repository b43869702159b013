"""The client never waits forever when its proxy hangs or cannot reach the service."""

import contextlib
import json
import threading
import time
from http.server import ThreadingHTTPServer

import older_service
import pytest
import ringwise
from ringwise import connection, states, tasks

FAULTS = [502, 503, 504, "hang"]


class Handler(older_service.Handler):
    """Relays a request, unless the server's `fault` callback returns an error status or "hang" for it."""

    hidden_routes = ()

    def relay(self, body):
        fault = self.server.fault(self.path, body)
        if fault == "hang":
            self.server.is_over.wait()
            fault = 504
        return (fault, b"<html>no upstream</html>") if fault else super().relay(body)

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
        (states, "STATUS_SECONDS_MAX"),
    ]:
        monkeypatch.setattr(module, name, 0.1)
    if fault == "hang":
        monkeypatch.setattr(connection, "ANSWER_SECONDS_MIN", 0.1)


@pytest.mark.parametrize("fault", FAULTS)
def test_the_first_call_raises_if_the_proxy_fails(proxy, fault, monkeypatch):
    break_down(proxy, fault, monkeypatch)
    with pytest.raises(ringwise.NoServiceError, match="timed out" if fault == "hang" else f"status {fault}"):
        ringwise.Client(proxy.url).submit(abs, 1)


@pytest.mark.parametrize("fault", FAULTS)
def test_futures_fail_and_shutdown_returns(proxy, fault, monkeypatch):
    monkeypatch.setattr(tasks.Results, "wait_seconds_max", 0.1)
    client = ringwise.Client(proxy.url)
    accepted = client.function(abs, delay=3600).submit(1)
    client.flush()
    break_down(proxy, fault, monkeypatch)
    assert not accepted.running()
    futures = [accepted] + [client.submit(abs, number) for number in range(1500)]
    with pytest.raises(ringwise.NoServiceError):
        client.submit(len, bytes(2 << 20))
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
