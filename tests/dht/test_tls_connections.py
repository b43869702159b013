"""Tests the runtime's TLS with an OpenSSL client.

It covers interrupted handshakes, records of all sizes, truncated records, the ways to close a connection, and the
limits on handshakes and connections.
"""

import contextlib
import itertools
import os
import random
import socket
import ssl
import time

import pytest
from support.certificates import Authority
from support.ports import address
from support.waiting import until

from dht.tls import PING, PONG, ManualClient, TlsServer, connect, connect_tls, ping, read_to_end

RECORD_MAX = 16384
AUTHORITY = Authority()
SERVER = AUTHORITY.issue("server").server_options()


@pytest.fixture
def server():
    with TlsServer(*SERVER) as server:
        yield server


@pytest.fixture
def tls_13():
    return AUTHORITY.context()


@pytest.fixture
def tls_12():
    context = AUTHORITY.context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    return context


def bulk(value):
    return b"$%d\r\n%s\r\n" % (len(value), value)


def echo(value):
    return b"*2\r\n" + bulk(b"ECHO") + bulk(value)


def send_handshake(client, count):
    """Sends the first `count` bytes of a handshake. Returns whether those bytes completed the handshake."""
    for flight in client.flights():
        client.socket.sendall(flight[:count])
        count -= len(flight)
        if count < 0:
            return False
    return True


def test_handshake_and_request_arrive_one_byte_at_a_time(server, tls_13, tls_12):
    def trickle(client, data):
        for byte in data:
            client.socket.sendall(bytes([byte]))
            time.sleep(0.0003)

    for context in tls_13, tls_12:
        with ManualClient(server.tls, context) as client:
            for flight in client.flights():
                trickle(client, flight)
            trickle(client, client.encrypt(PING))
            assert client.read(len(PONG)) == PONG


def test_handshake_that_ends_at_any_byte_is_released(server, tls_13, tls_12):
    with connect_tls(server.tls, tls_13) as bystander:
        cut = 0
        for context in tls_13, tls_12:
            for count in itertools.count():
                with ManualClient(server.tls, context) as client:
                    if send_handshake(client, count):
                        break
                    client.socket.shutdown(socket.SHUT_WR)
                    read_to_end(client.socket)
                    cut += 1
        ping(bystander)
        assert server.metric("reactor_tls_handshakes_failed_total") == cut > 500
        # Only two connections may remain: the bystander's, and the one that requests the metrics.
        until(lambda: server.metric("reactor_connections") == 2, "the connections to be released")


def test_damaged_hellos_harm_nobody(server, tls_13):
    rng = random.Random(1)
    with connect_tls(server.tls, tls_13) as bystander:
        for _ in range(500):
            with ManualClient(server.tls, tls_13) as client:
                hello = bytearray(next(client.flights()))
                hello[rng.randrange(250)] = rng.randrange(256)
                client.socket.sendall(hello)
                client.socket.shutdown(socket.SHUT_WR)
                read_to_end(client.socket)
        ping(bystander)
        assert server.log().count("TLS connection") < 250, "repeated failures flood the log"


def test_records_of_every_size(server, tls_13):
    noise = random.Random(1).randbytes(RECORD_MAX * 64)
    with ManualClient(server.tls, tls_13) as client:
        client.handshake()
        for first in range(1, RECORD_MAX, 64):
            ends = list(itertools.accumulate(range(first, first + 64), initial=0))
            value = noise[: ends[-1]]
            request = echo(value)
            parts = [request[start:end] for start, end in itertools.pairwise([*ends, len(request)])]
            client.socket.sendall(b"".join(map(client.encrypt, parts)))
            assert client.read(len(bulk(value))) == bulk(value), f"records from {first} bytes"


def test_truncated_or_forged_record_is_not_executed(server, tls_13):
    with connect_tls(server.tls, tls_13) as bystander:
        request = b"SET key value\r\n"
        # A record adds a header of 5 bytes, a content type of 1 byte, and a tag of 16 bytes: 22 bytes in all.
        for position, is_forged in itertools.product(range(3, len(request) + 22), [False, True]):
            with ManualClient(server.tls, tls_13) as client:
                client.handshake()
                record = bytearray(client.encrypt(request))
                record[position] ^= 1
                client.socket.sendall(record if is_forged else record[:position])
                with contextlib.suppress(OSError):
                    client.socket.shutdown(socket.SHUT_WR)
                read_to_end(client.socket)
        bystander.sendall(b"EXISTS key\r\n")
        assert bystander.recv(100) == b":0\r\n"


def test_server_sends_all_output_and_then_close_notify(server, tls_13, tls_12):
    value = random.Random(2).randbytes(8 << 20)
    for context, ending in itertools.product([tls_13, tls_12], ["quit", "close_notify", "fin"]):
        with ManualClient(server.tls, context) as client:
            client.handshake()
            records = client.encrypt(echo(value) + b"QUIT\r\n" * (ending == "quit"))
            client.socket.sendall(records + (client.close_notify() if ending == "close_notify" else b""))
            if ending == "fin":
                client.socket.shutdown(socket.SHUT_WR)
            assert client.read(2 * len(value)) == bulk(value) + b"+OK\r\n" * (ending == "quit"), ending


def test_request_and_close_arrive_with_the_end_of_the_handshake(server):
    # The client offers only one curve, so the server never asks it for a second ClientHello.
    context = AUTHORITY.context()
    context.set_ecdh_curve("secp384r1")
    with ManualClient(server.tls, context) as client:
        flights = client.flights()
        client.socket.sendall(next(flights))
        client.socket.sendall(b"".join(flights) + client.encrypt(echo(b"x" * 100_000)) + client.close_notify())
        client.socket.shutdown(socket.SHUT_WR)
        assert client.read(200_000) == bulk(b"x" * 100_000)


def test_sessions_resume_on_every_core(server, tls_13, tls_12):
    with contextlib.ExitStack() as held:
        for context in tls_13, tls_12:
            first = held.enter_context(connect_tls(server.tls, context))
            ping(first)
            for _ in range(10):
                resumed = held.enter_context(connect_tls(server.tls, context, session=first.session))
                ping(resumed)
                assert resumed.session_reused


def test_plain_client_of_a_tls_port_gets_an_explanation(server):
    for request, expected in (echo(b"x"), b"-ERR"), (b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 400"):
        with connect(server.tls) as client:
            client.sendall(request)
            reply = read_to_end(client)
            assert reply.startswith(expected) and b"requires TLS" in reply, reply


def test_other_ports_accept_both_beside_a_tls_port(server, tls_13):
    at = address(server.keys["metrics"])
    for client in connect(at), connect_tls(at, tls_13):
        with client:
            client.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
            assert b"reactor_tls_handshakes_total" in read_to_end(client)


# The cores' shares of the limit add up to the limit only while the same cores accept connections.
@pytest.mark.parametrize(
    "options", [[], ["--max-tls-handshakes", 256, "--spread", "always"]], ids=["default", "limited"]
)
def test_two_thousand_unfinished_handshakes_do_not_lock_out_other_clients(options, tls_13):
    with TlsServer(*SERVER, *options) as server, contextlib.ExitStack() as held:
        bystander = held.enter_context(connect_tls(server.tls, tls_13))
        hello = next(held.enter_context(ManualClient(server.tls, tls_13)).flights())
        for number in range(2000):
            last = held.enter_context(connect(server.tls))
            last.sendall([b"", hello[:100], hello][number % 3])
            if number % 100 == 0:
                ping(bystander)
                with connect_tls(server.tls, tls_13) as newcomer:
                    ping(newcomer)
        assert (server.metric("reactor_tls_handshakes_evicted_total") > 0) == bool(options)
        if options:
            # Each core's share of the limit is rounded up.
            assert server.metric("reactor_tls_handshakes_in_progress") < 256 + os.cpu_count()
        else:
            # The handshake timeout closes the connections.
            assert read_to_end(last) == b""
            until(lambda: server.metric("reactor_tls_handshakes_in_progress") == 0, "the connections to be released")
        ping(bystander)


def test_connections_per_address_are_limited_across_cores_and_ports(tls_13):
    def is_served():
        with connect(server.resp, "127.0.0.2") as client:
            client.sendall(b"QUIT\r\n")
            return read_to_end(client) != b""

    with TlsServer(*SERVER, "--max-connections-per-address", 8) as server, contextlib.ExitStack() as held:
        clients = [connect(server.resp, "127.0.0.2") for _ in range(7)]
        clients.append(tls_13.wrap_socket(connect(server.tls, "127.0.0.2"), server_hostname="localhost"))
        for client in clients:
            ping(held.enter_context(client))
        assert not is_served()
        assert server.metric("reactor_address_limit_refused_total") == 1
        clients[0].close()
        until(is_served, "a free connection")
