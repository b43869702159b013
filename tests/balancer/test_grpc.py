"""Tests HTTP/2 between the balancer and its replicas, with grpcio and raw frames."""

import contextlib
import os
import queue
import socket
import string
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import unquote

import grpc
import pytest
from support import http2 as h2
from support.certificates import Authority
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.manual_replica import proxied, read_until
from balancer.server import Balancer

CA = Authority()
PAIR = CA.issue("server")
HTTP2 = ["--replica-protocol", "http2"]
OK = [(":status", "200")]
WAIT = {"timeout": WAIT_SECONDS_MAX}
ENDED_CHATS = queue.Queue()


def echo(request, context):
    context.set_trailing_metadata([("details-bin", request[:5000])])
    return request


def chat(requests, context):
    context.add_callback(lambda: ENDED_CHATS.put(None))
    context.send_initial_metadata([("ready", "yes")])
    yield from requests


METHODS = {
    "Echo": grpc.unary_unary_rpc_method_handler(echo),
    "Fail": grpc.unary_unary_rpc_method_handler(lambda _, context: context.abort(grpc.StatusCode.NOT_FOUND, "no café")),
    "Split": grpc.unary_stream_rpc_method_handler(lambda request, _: iter(request.split())),
    "Join": grpc.stream_unary_rpc_method_handler(lambda requests, _: b" ".join(requests)),
    "Chat": grpc.stream_stream_rpc_method_handler(chat),
}


@contextlib.contextmanager
def grpc_channel(has_tls=False):
    """Yields a channel to a gRPC server behind a balancer, and the balancer."""
    handlers = [grpc.method_handlers_generic_handler("Test", METHODS)]
    threads = ThreadPoolExecutor(8)
    server = grpc.server(threads, handlers, options=[("grpc.so_reuseport", 0)])
    if has_tls:
        credentials = grpc.ssl_server_credentials([(Path(PAIR.key).read_bytes(), Path(PAIR.cert).read_bytes())])
        port = server.add_secure_port("127.0.0.1:0", credentials)
        options = [f"https://localhost:{port}", "--tls-ca", CA.cert, *PAIR.server_options(), "--tls-port", "0"]
    else:
        options = [f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"]
    server.start()
    try:
        with Balancer(
            *HTTP2, "--drain-timeout", "60s", "--connect-timeout", "30s", "--replica-address", *options
        ) as balancer:
            balancer.settled(1)
            direct = [("grpc.enable_http_proxy", 0)]
            if has_tls:
                trust = grpc.ssl_channel_credentials(Path(CA.cert).read_bytes())
                channel = grpc.secure_channel(balancer.keys["tls"], trust, direct)
            else:
                channel = grpc.insecure_channel(balancer.keys["http"], direct)
            with channel:
                yield channel, balancer
    finally:
        server.stop(0).wait()
        threads.shutdown()


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
def test_all_four_kinds_of_call_work_with_and_without_tls(has_tls):
    with grpc_channel(has_tls) as (channel, _):
        large = os.urandom(3 << 20)
        response, call = channel.unary_unary("/Test/Echo").with_call(large, **WAIT)
        assert response == large and dict(call.trailing_metadata()) == {"details-bin": large[:5000]}
        failed = channel.unary_unary("/Test/Fail").future(b"", **WAIT)
        assert (failed.code(), failed.details()) == (grpc.StatusCode.NOT_FOUND, "no café")
        words = [b"%d" % number for number in range(300)]
        assert list(channel.unary_stream("/Test/Split")(b" ".join(words), **WAIT)) == words
        assert channel.stream_unary("/Test/Join")(iter(words), **WAIT) == b" ".join(words)
        calls = [channel.unary_unary("/Test/Echo").future(word, **WAIT) for word in words]
        assert [call.result() for call in calls] == words
        requests = queue.Queue()
        call = channel.stream_stream("/Test/Chat")(iter(requests.get, None), **WAIT)
        assert ("ready", "yes") in call.initial_metadata()
        for word in b"a", large, b"":
            requests.put(word)
            assert next(call) == word
        call.cancel()
        requests.put(None)
        ENDED_CHATS.get(timeout=WAIT_SECONDS_MAX)


def test_a_hot_upgrade_loses_no_call():
    with grpc_channel() as (channel, balancer), ThreadPoolExecutor() as threads:
        done = threading.Event()

        def call_repeatedly():
            while not done.is_set():
                assert channel.unary_unary("/Test/Echo")(b"a", **WAIT) == b"a"

        with contextlib.ExitStack() as cleanup:
            cleanup.callback(done.set)
            callers = [threads.submit(call_repeatedly) for _ in range(4)]
            until(lambda: balancer.metric("balancer_http2_requests_total") > 20, "the old process gets calls")
            balancer.upgrade()
            until(lambda: balancer.metric("balancer_http2_requests_total") > 20, "the new process gets calls")
            done.set()
            for caller in callers:
                caller.result()


def test_a_post_is_sent_again_only_if_the_replica_has_not_processed_it():
    with proxied(*HTTP2) as (client, _, replica):
        stream = client.request("POST", end=False)
        client.send(h2.DATA, h2.END_STREAM, stream, b"order")
        first = replica.accept_http2()
        request = first.message(1)
        assert request.body == b"order" and request.heads[0][":authority"] == "site", request
        first.send(h2.RST_STREAM, 0, 1, h2.REFUSED_STREAM.to_bytes(4))
        assert first.message(3) == request
        first.send(h2.GOAWAY, 0, 0, struct.pack(">II", 1, h2.NO_ERROR))
        second = replica.accept_http2()
        assert second.message(1) == request
        second.send(h2.GOAWAY, 0, 0, struct.pack(">II", 1, h2.INTERNAL_ERROR))
        second.socket.shutdown(socket.SHUT_WR)
        assert client.status(stream) == 502


def test_requests_share_a_connection_up_to_the_limit_of_the_replica():
    with proxied(*HTTP2) as (client, _, replica):
        streams = [client.request() for _ in range(4)]
        peers = [replica.accept_http2(streams_max=2) for _ in range(2)]
        for peer in peers * 2:
            peer.send_headers(peer.expect(h2.HEADERS).stream, OK)
        assert [client.status(stream) for stream in streams] == [200] * 4


def test_a_reset_truncates_only_an_incomplete_response():
    for flags, reset in (0, h2.INTERNAL_ERROR), (h2.END_STREAM, None):
        with proxied(*HTTP2) as (client, _, replica):
            stream = client.request("POST", end=False)
            peer = replica.accept_http2()
            peer.expect(h2.HEADERS)
            peer.send_headers(1, [(":status", "103")], end=False)
            peer.send_headers(1, OK, end=False)
            peer.socket.sendall(h2.frame(h2.DATA, flags, 1, b"part") + h2.frame(h2.RST_STREAM, 0, 1, bytes(4)))
            heads = [{":status": "103"}, {":status": "200", "via": "2.0 ringwise"}]
            assert client.message(stream) == (heads, b"part", reset)


def test_a_quiet_grpc_stream_outlives_the_timeouts():
    with proxied(*HTTP2, "--body-timeout", "50ms", "--response-timeout", "50ms") as (client, _, replica):
        stream = client.request("POST", fields=[("content-type", "application/grpc")], end=False)
        peer = replica.accept_http2()
        peer.expect(h2.HEADERS)
        time.sleep(0.2)
        peer.send_headers(1, OK, end=False)
        assert client.expect(h2.HEADERS).payload[":status"] == "200"
        client.send(h2.DATA, h2.END_STREAM, stream)
        time.sleep(0.2)
        peer.send_headers(1, [("grpc-status", "0")])
        assert client.message(stream) == ([{"grpc-status": "0"}], b"", None)


def test_http1_clients_reach_http2_replicas_and_upgrades_stay_on_http1():
    with proxied(*HTTP2) as (_, balancer, replica), socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as client:
        client.sendall(b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n")
        peer = replica.accept_http2()
        peer.send_headers(peer.expect(h2.HEADERS).stream, [*OK, ("content-length", "7")])
        assert "content-length: 7\r" in read_until(client)
        client.sendall(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
        replica.respond(101, "Connection: upgrade\r\nUpgrade: websocket\r\n\r\nframe")
        assert read_until(client, b"frame").startswith("http/1.1 101 ")


def test_every_http1_target_reaches_an_http2_replica():
    punctuation = string.punctuation.replace("#", "").replace("?", "")
    target = f"/{punctuation}?{punctuation}"
    with proxied(*HTTP2) as (_, balancer, replica), socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as client:
        client.sendall(f"GET {target} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        assert unquote(replica.accept_http2().expect(h2.HEADERS).payload[":path"]) == target


def test_health_checks_use_http2():
    with Balancer("--replicas", "1") as replica:
        replica.settled(1)
        with Balancer(*HTTP2, "--replica-address", replica.keys["http"], "--health-path", "/heartbeat") as balancer:
            balancer.settled(1)
            assert replica.metric("balancer_http2_requests_total") > 0


def test_the_protocol_belongs_to_the_deployed_version(tmp_path):
    config = tmp_path / "balancer.toml"
    with Balancer("--replicas", "1") as replica:
        replica.settled(1)
        section = f'[app.api]\nhost = "api.example"\nreplica-address = "{replica.keys["http"]}"\n'
        config.write_text(section)
        with Balancer("--config", config, "--state-directory", tmp_path / "state") as balancer:
            balancer.settled(1)
            config.write_text(section + 'replica-protocol = "http2"\n')
            for path, count in ("/reload", 0), ("/apps/api/deploy", 1), ("/apps/api/rollback", 1):
                status, body = balancer.ask("POST", path, port=balancer.admin)
                assert status == 200, body
                assert balancer.ask("GET", "/home", headers={"Host": "api.example"})[0] == 200
                assert replica.metric("balancer_http2_requests_total") == count, path
