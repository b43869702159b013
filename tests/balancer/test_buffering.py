"""Tests the limit and the buffering of request bodies, and the memory that slow transfers take."""

import contextlib
import hashlib
import http.client
import json
import os
import resource
import socket

import pytest
from support.waiting import until

from balancer.routed import serving, text_of
from balancer.server import watched

CONFIG = """
[app.shop]
REPLICA
body-max = "5mb"
[[app.shop.route]]
path = "/streamed"
request-buffering = false
[[app.shop.route]]
path = "/small"
body-max = 10
"""


def response_of(connection):
    response = http.client.HTTPResponse(connection)
    response.begin()
    return response.status, response.read()


def temporary_files(balancer):
    links = []
    for name in os.listdir(f"/proc/{balancer.pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            links.append(os.readlink(f"/proc/{balancer.pid}/fd/{name}"))
    return [link for link in links if "/state/" in link and link.endswith("(deleted)")]


@pytest.mark.parametrize("disk", ["1gb", "100kb", "0"])
def test_a_body_arrives_whole_whether_or_not_it_fits_on_the_disk(disk):
    with serving(CONFIG, "--buffer-disk", disk) as site:
        for size in [1, 32_768, 3_000_000]:
            body = text_of(size)
            digest, file = hashlib.sha256(body).hexdigest(), site.write("body", body)
            chunked = site.seen("/", method="POST", body=(body[at : at + 50_001] for at in range(0, size, 50_001)))
            assert chunked["digest"] == site.seen("/", method="PUT", body=body)["digest"] == digest
            assert disk != "1gb" or chunked["headers"]["content-length"] == str(size)
            for options in [["--http2-prior-knowledge"], ["-H", "Expect: 100-continue", "--expect100-timeout", "300"]]:
                assert json.loads(site.curl("/", *options, "--data-binary", f"@{file}"))["digest"] == digest
        until(lambda: not temporary_files(site.balancer), "the temporary files to be closed")


def test_a_replica_sees_a_request_only_when_its_body_is_complete():
    with serving(CONFIG) as site, site.connect() as buffered, site.connect() as streamed:
        for connection, path in [(buffered, b"/buffered"), (streamed, b"/streamed")]:
            connection.sendall(
                b"POST %s HTTP/1.1\r\nHost: a\r\nContent-Length: 100001\r\n\r\n%s" % (path, b"x" * 100_000)
            )
        until(lambda: temporary_files(site.balancer) and site.replica.begun, "both requests to begin")
        assert site.replica.begun == ["/streamed"]
        buffered.sendall(b"xGET /next HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        with buffered.makefile("rb") as stream:
            assert stream.read().count(b"HTTP/1.1 200") == 2
        assert site.replica.begun == ["/streamed", "/buffered", "/next"]


def test_a_body_above_the_limit_never_reaches_a_replica():
    with serving(CONFIG) as site:
        assert site.get("/small", method="POST", body=b"x" * 11).status == 413
        assert site.get("/small", method="POST", body=iter([b"x" * 6] * 2)).status == 413
        with site.connect() as connection:
            connection.sendall(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 6000000\r\nExpect: 100-continue\r\n\r\n")
            assert connection.recv(12) == b"HTTP/1.1 413"
        assert site.replica.begun == []
        assert site.get("/small", method="POST", body=b"x" * 10).status == 200


def test_a_thousand_slow_uploads_and_downloads_take_bounded_memory_and_no_replica():
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    config = '[app.shop]\nREPLICA\nbody-max = "5mb"\nfiles = "."\ncompress = true\nreplica-max = 64'
    with serving(config) as site, contextlib.ExitStack() as stack:
        site.write("large.txt", os.urandom(10_000_000))
        uploads, downloads = [], []

        def stall():
            for number in range(1000):
                uploads.append(stack.enter_context(site.connect()))
                uploads[-1].sendall(
                    b"POST /slow HTTP/1.1\r\nHost: a\r\nContent-Length: 200001\r\n\r\n" + b"x" * 200_000
                )
                downloads.append(stack.enter_context(socket.socket()))
                downloads[-1].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                downloads[-1].connect(site.balancer.http)
                encoding = b"gzip" if number % 100 == 0 else b"identity"
                downloads[-1].sendall(b"GET /large.txt HTTP/1.1\r\nHost: a\r\nAccept-Encoding: %s\r\n\r\n" % encoding)
            assert all(download.recv(12) == b"HTTP/1.1 200" for download in downloads)
            until(lambda: len(temporary_files(site.balancer)) == 1000, "the uploads to be on disk")
            assert site.seen("/visitor")["target"] == "/visitor"

        # The uploads have sent 200 MB, and the downloads have asked for 10 GB.
        assert watched(site.balancer, stall) < 128 << 20
        assert site.replica.begun == ["/visitor"]
        uploads[0].sendall(b"x")
        assert json.loads(response_of(uploads[0])[1])["digest"] == hashlib.sha256(b"x" * 200_001).hexdigest()
