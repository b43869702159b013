"""The client's behaviour when the service is down, rejects requests or loses tasks."""

import os
import socket
import time

import pytest
import ringwise


def test_a_refused_connection_raises_no_service_error():
    began = time.monotonic()
    with socket.socket() as reserved:  # A bound socket that does not listen refuses connections.
        reserved.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{reserved.getsockname()[1]}"
        with pytest.raises(ringwise.NoServiceError, match=f"no faas service answers at {url}: start one with `faas"):
            ringwise.Client(url).submit(abs, 1)
    assert time.monotonic() - began < 20


def test_the_url_defaults_to_the_environment_variable(monkeypatch):
    monkeypatch.setenv("RINGWISE_URL", "http://127.0.0.1:2/")
    assert ringwise.Client().url == "http://127.0.0.1:2"
    assert ringwise.Client("127.0.0.1:3").url == "http://127.0.0.1:3"
    with pytest.raises(ValueError, match="such as http://127"):
        ringwise.Client("ftp://there")


def test_a_missing_or_wrong_token_raises_token_error(start, tmp_path, monkeypatch):
    (tmp_path / "tokens").write_text("right-token-0123456789\n")
    (tmp_path / "tokens").chmod(0o600)
    service = start("--store", "memory", "--auth-file", str(tmp_path / "tokens"), "--allow-unrestricted")
    with pytest.raises(ringwise.TokenError, match="RINGWISE_TOKEN"):
        ringwise.Client(service.url).submit(abs, -1)
    with pytest.raises(ringwise.TokenError, match="does not accept"):
        ringwise.Client(service.url, token="wrong").submit(abs, -1)
    monkeypatch.setenv("RINGWISE_TOKEN", "right-token-0123456789")
    assert ringwise.Client(service.url).submit(abs, -1).result(30) == 1


@pytest.mark.parametrize("store", ["log", "memory"])
def test_calls_survive_a_restart_of_the_service(start, tmp_path, store):
    options = ["--store", f"log:{tmp_path}/data" if store == "log" else "memory"]
    # No other test uses this address, so the port stays free while the service is down.
    options += ["--listen", "127.79.{}.{}".format(*divmod(os.getpid() % 65536, 256))]
    service = start(*options)
    client = ringwise.Client(service.url)
    assert client.submit(abs, -1).result(30) == 1
    futures = [client.submit(pow, 2, n) for n in range(20)] + [client.submit(time.sleep, 1)]
    service.stop("kill")
    futures += [client.submit(pow, 3, n) for n in range(20)]
    time.sleep(0.2)
    start(*options, port=service.port)
    results = [future.result(60) for future in futures]
    assert results == [2**n for n in range(20)] + [None] + [3**n for n in range(20)]


def test_the_client_waits_until_a_full_service_has_room(start, caplog):
    client = ringwise.Client(start("--store", "memory", "--tasks-max", "5").url)
    assert list(client.map(time.sleep, [0.25] * 20)) == [None] * 20
    assert list(client.map(abs, range(-100, 0))) == list(range(100, 0, -1))
    client.submit(time.sleep, 0.2).result(30)
    assert "waiting until it has room" in caplog.text


def test_a_function_over_the_limit_is_rejected_without_blocking_others(start):
    client = ringwise.Client(start("--store", "memory", "--functions-max", "1").url)
    in_use = client.submit(time.sleep, 50)
    futures = [client.submit(time.sleep, 0), client.submit(len, "a"), client.submit(time.sleep, 0)]
    assert futures[0].result(30) is futures[2].result(30) is None
    with pytest.raises(ringwise.ServiceError, match="too many functions"):
        futures[1].result(30)
    assert in_use.cancel()


def test_a_rejected_call_fails_only_its_own_future(start):
    client = ringwise.Client(start("--store", "memory", "--body-max", "100000").url)
    client.submit(len, "").result(30)
    futures = [client.submit(len, "a" * size) for size in (10, 200_000, 20)]
    assert futures[0].result(30) == 10 and futures[2].result(30) == 20
    with pytest.raises(ringwise.ServiceError, match="refuses the call"):
        futures[1].result(30)


def test_the_dispatch_port_is_reported_as_the_wrong_port(start):
    service = start("--store", "memory", "--mode", "push")
    with pytest.raises(ringwise.NoServiceError, match="is not HTTP: use the --port"):
        ringwise.Client(service.dispatch).submit(abs, 1)
