"""Tests long responses with a length, which the kernel passes from the replica to a plain HTTP/1 client."""

import contextlib
import random
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.manual_replica import proxied, read_until

HEAD = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n"
REQUEST = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"


@pytest.fixture(autouse=True, params=["default", "epoll"])
def driver(request, monkeypatch):
    if request.param == "epoll":
        monkeypatch.setenv("RINGWISE_IO", "epoll")


def read_body(client, length):
    assert f"content-length: {length}\r\n" in read_until(client)
    body = bytearray()
    while len(body) < length and (part := client.recv(min(length - len(body), 3000))):
        body += part
    return body


@contextlib.contextmanager
def after_long_responses(log):
    """Yields a client, the replica's end of its connection, the replica and a thread pool. One request is unanswered."""
    rng = random.Random(1)
    lengths = [3_000_000, 17, 200_000, 16_385, 1_000_001, 70_000, 2_000_000]
    with (
        ThreadPoolExecutor() as pool,
        proxied("--access-log", str(log)) as (_, balancer, replica),
        socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as client,
    ):
        client.sendall(REQUEST * (len(lengths) + 1))
        upstream = replica.accept()
        for body in map(rng.randbytes, lengths):
            read_until(upstream)
            pool.submit(upstream.sendall, HEAD % len(body) + body)
            assert read_body(client, len(body)) == body
        read_until(upstream)
        yield client, upstream, replica, pool
        until(lambda: all(str(length) in log.read_text() for length in lengths), "the lengths in the access log")


def test_bytes_after_a_body_reach_no_client(tmp_path):
    with after_long_responses(tmp_path / "log") as (client, upstream, replica, pool):
        client.sendall(REQUEST)
        received = pool.submit(read_body, client, 1_000_000)
        upstream.sendall(HEAD % 1_000_000 + bytes(1_000_000) + HEAD % 0)
        assert received.result() == bytes(1_000_000)
        replica.respond(201)
        assert read_until(client).startswith("http/1.1 201")


def test_client_gets_all_that_arrived_of_a_truncated_body(tmp_path):
    with after_long_responses(tmp_path / "log") as (client, upstream, _, pool):
        received = pool.submit(read_body, client, 2_000_000)
        upstream.sendall(HEAD % 2_000_000 + bytes(1_000_000))
        upstream.close()
        assert received.result() == bytes(1_000_000)


def test_client_that_leaves_frees_the_replica(tmp_path):
    with after_long_responses(tmp_path / "log") as (client, upstream, _, pool):
        sent = pool.submit(upstream.sendall, HEAD % 10**9 + bytes(1_000_000))
        read_until(client)
        sent.result()
        client.close()
        with contextlib.suppress(ConnectionResetError):
            assert upstream.recv(1) == b""
