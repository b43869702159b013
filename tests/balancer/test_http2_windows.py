"""Tests HTTP/2 bodies that fill a flow-control window exactly. Node, for one, ends a body only in an open window."""

import contextlib
import http.client
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import http2 as h2
from support.ports import claim
from support.timeouts import WAIT_SECONDS_MAX
from support.web_servers import start_server

from balancer.manual_replica import proxied
from balancer.other_proxies import caddy
from balancer.server import Balancer

HTTP2 = ["--replica-protocol", "http2"]
FIRST_WINDOW, REPLICA_WINDOW, CLIENT_WINDOW = 65_535, 128 << 10, 512 << 10
FIRST_PART = 40_000
FRAME_MAX = 16_384
INITIAL_WINDOW_SIZE = 4
ENDINGS = ["empty frame", "trailers"]
TRAILERS = [("checksum", "1")]

NODE = """
require("http2").createServer({maxSessionMemory: 1000}, (request, response) => {
    const body = Buffer.alloc(Number(request.url.slice(1)));
    response.setHeader("content-length", body.length);
    response.end(body);
}).listen(Number(process.argv[1]), "127.0.0.1");
"""


def send_data(peer, stream, size):
    parts = (bytes(min(FRAME_MAX, size - start)) for start in range(0, size, FRAME_MAX))
    peer.socket.sendall(b"".join(h2.frame(h2.DATA, 0, stream, part) for part in parts))


def synchronize(peer):
    peer.send(h2.PING, 0, 0, bytes(8))
    peer.expect(h2.PING)


def end_body(peer, stream, ending):
    if ending == "trailers":
        peer.send_headers(stream, TRAILERS)
    else:
        peer.send(h2.DATA, h2.END_STREAM, stream)


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("has_length", [True, False])
def test_the_window_reopens_after_a_response_that_fills_it(ending, has_length):
    with proxied(*HTTP2) as (client, _, replica):
        client.send(h2.SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, 0))
        stream = client.request()
        peer = replica.accept_http2()
        number = peer.expect(h2.HEADERS).stream
        length = [("content-length", str(REPLICA_WINDOW))] * has_length
        peer.send_headers(number, [(":status", "200"), *length], end=False)
        # The balancer does not reopen a window for less than a third, so the last frames find it as it was.
        send_data(peer, number, FIRST_PART)
        synchronize(peer)
        send_data(peer, number, REPLICA_WINDOW - FIRST_PART)
        # The client's windows also fit the body exactly.
        client.send(h2.WINDOW_UPDATE, 0, 0, struct.pack(">I", REPLICA_WINDOW - FIRST_WINDOW))
        client.send(h2.WINDOW_UPDATE, 0, stream, struct.pack(">I", REPLICA_WINDOW))
        peer.expect(h2.WINDOW_UPDATE, stream=number)
        end_body(peer, number, ending)
        message = client.message(stream)
        assert (len(message.body), message.reset) == (REPLICA_WINDOW, None)
        assert message.heads[1:] == [dict(TRAILERS)] * (ending == "trailers" and not has_length)


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_window_reopens_after_an_upload_that_fills_it(ending):
    with proxied(*HTTP2) as (client, _, replica):
        stream = client.request("PUT", fields=[("content-length", str(CLIENT_WINDOW))], end=False)
        send_data(client, stream, CLIENT_WINDOW)
        # The balancer has the whole body before the replica is connected, and so before it can forward any of it.
        synchronize(client)
        peer = replica.accept_http2()
        number = peer.expect(h2.HEADERS).stream
        for each in (0, number):
            peer.send(h2.WINDOW_UPDATE, 0, each, struct.pack(">I", CLIENT_WINDOW - FIRST_WINDOW))
        client.expect(h2.WINDOW_UPDATE, stream=stream)
        end_body(client, stream, ending)
        assert len(peer.message(number).body) == CLIENT_WINDOW


@pytest.mark.parametrize("ending", ENDINGS)
def test_an_upload_ends_although_it_fills_the_windows_of_the_replica(ending):
    with proxied(*HTTP2) as (client, _, replica):
        stream = client.request("PUT", end=False)
        send_data(client, stream, FIRST_WINDOW)
        end_body(client, stream, ending)
        peer = replica.accept_http2()
        message = peer.message(1)
        assert (len(message.body), message.heads[1:]) == (FIRST_WINDOW, [dict(TRAILERS)] * (ending == "trailers"))


def test_no_response_of_node_hangs_as_with_caddy(tmp_path):
    port = claim()
    start_server(["node", "-e", NODE, str(port)], port)

    def download(where, size):
        with contextlib.closing(http.client.HTTPConnection(*where, timeout=WAIT_SECONDS_MAX)) as connection:
            for _ in range(30):
                connection.request("GET", f"/{size}")
                assert len(connection.getresponse().read()) == size

    sizes = [REPLICA_WINDOW] * 6 + [2 * REPLICA_WINDOW] * 2 + [REPLICA_WINDOW + 1, 1_000_000]
    with Balancer("--replica-address", f"127.0.0.1:{port}", *HTTP2) as balancer, ThreadPoolExecutor(10) as pool:
        for where in (balancer.http, caddy(tmp_path, f"h2c://127.0.0.1:{port}")):
            list(pool.map(download, [where] * len(sizes), sizes))
