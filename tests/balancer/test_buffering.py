"""Tests the limit and the buffering of request bodies, and the memory that slow transfers take."""

import contextlib
import hashlib
import http.client
import json
import os
import resource
import socket

import pytest
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.other_proxies import nginx
from balancer.routed import fetch, origin, serving, text_of
from balancer.server import Balancer, watched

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
    """Returns the size of each file that holds a body."""
    sizes = []
    for name in os.listdir(f"/proc/{balancer.pid}/fd"):
        path = f"/proc/{balancer.pid}/fd/{name}"
        with contextlib.suppress(FileNotFoundError):
            link = os.readlink(path)
            if "/state/" in link and link.endswith("(deleted)"):
                sizes.append(os.stat(path).st_size)
    return sizes


@pytest.mark.parametrize("disk", ["1gb", "100kb", "0"])
def test_a_body_with_a_length_arrives_whole_whether_or_not_it_fits_on_the_disk(disk):
    with serving(CONFIG, "--buffer-disk", disk) as site:
        for size in [1, 32_768, 3_000_000]:
            body = text_of(size)
            digest, file = hashlib.sha256(body).hexdigest(), site.write("body", body)
            assert site.seen("/", method="PUT", body=body)["digest"] == digest
            for options in [["--http2-prior-knowledge"], ["-H", "Expect: 100-continue", "--expect100-timeout", "300"]]:
                assert json.loads(site.curl("/", *options, "--data-binary", f"@{file}"))["digest"] == digest
        until(lambda: not temporary_files(site.balancer), "the temporary files to be closed")


@pytest.mark.parametrize("config", ["[app.shop]\nREPLICA", "REPLICA", CONFIG], ids=["section", "top", "body-max"])
def test_a_body_without_a_length_gets_one_as_in_nginx(config, tmp_path):
    with serving(config) as site:
        assert site.seen("/", method="POST", body=iter([]))["headers"]["content-length"] == "0"
        other = nginx(tmp_path, f"http://{site.replica.address}", "client_max_body_size 0; client_body_temp_path body;")
        for size in [1, 32_768, 3_000_000]:
            body = text_of(size)
            chunks = [body[at : at + 50_001] for at in range(0, size, 50_001)]
            answers = [fetch(at, "/", method="POST", body=iter(chunks)).body for at in [site.balancer.http, other]]
            for option in ["--http2-prior-knowledge", "-HExpect: 100-continue"]:
                file = site.write("body", body)
                answers.append(site.curl("/", option, "-HTransfer-Encoding: chunked", "--data-binary", f"@{file}"))
            for seen in map(json.loads, answers):
                assert (seen["headers"]["content-length"], seen["headers"].get("transfer-encoding")) == (
                    str(size),
                    None,
                )
                assert seen["digest"] == hashlib.sha256(body).hexdigest()


@pytest.mark.parametrize("config", ["[app.shop]\nREPLICA", CONFIG], ids=["default", "body-max"])
def test_a_body_without_a_length_is_refused_if_it_cannot_be_buffered(config):
    post = lambda size: site.get("/", method="POST", body=iter([bytes(size)])).status
    with serving(config, "--buffer-disk", "1mb") as site:
        assert post(2_000_000) == 413
        until(lambda: not temporary_files(site.balancer), "the refused body to free its space")
        assert post(1_000_000) == 200


@contextlib.contextmanager
def unfinished_upload(balancer, size):
    """Sends all of a body but its end, and waits until it is on the disk."""
    with socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as connection:
        head = f"POST /unfinished HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n{size:x}\r\n"
        connection.sendall(head.encode() + text_of(size))
        until(lambda: any(0 <= size - each < 32_768 for each in temporary_files(balancer)), "the body to be on disk")
        yield connection


@pytest.mark.parametrize("rest", [b"", b"10000\r\n" + bytes(0x10000) + b"\r\n"], ids=["end", "more"])
def test_the_largest_unfinished_body_gives_way_to_smaller_ones(rest):
    post = lambda size: site.get("/", method="POST", body=iter([bytes(size)])).status
    with serving("[app.shop]\nREPLICA", "--buffer-disk", "1mb") as site:
        with unfinished_upload(site.balancer, 200_000) as small, unfinished_upload(site.balancer, 800_000) as large:
            assert post(300_000) == 200
            until(lambda: sum(temporary_files(site.balancer)) <= 200_000, "the largest file to be emptied")
            large.sendall(b"\r\n" + rest + b"0\r\n\r\n")
            assert (response_of(large)[0], site.replica.begun) == (503, ["/"])
            until(lambda: len(temporary_files(site.balancer)) == 1, "the refused body to be closed")
            assert post(1_000_000) == 503
            small.sendall(b"\r\n0\r\n\r\n")
            assert json.loads(response_of(small)[1])["digest"] == hashlib.sha256(text_of(200_000)).hexdigest()
        until(lambda: not temporary_files(site.balancer), "all space to be free")
        assert (post(1_040_000), post(1_200_000)) == (200, 413)


def test_a_body_with_a_length_leaves_room_for_others():
    with serving(CONFIG, "--buffer-disk", "1mb") as site, site.connect() as large:
        large.sendall(b"POST /large HTTP/1.1\r\nHost: a\r\nContent-Length: 5000000\r\n\r\n" + bytes(2_000_000))
        until(lambda: site.replica.begun == ["/large"], "the body to be streamed")
        assert site.get("/", method="POST", body=iter([bytes(500_000)])).status == 200


@pytest.mark.root
def test_by_default_an_upload_does_not_fill_a_small_disk(tmp_path):
    state = tmp_path / "state"
    state.mkdir()
    under = ["unshare", "--mount", "sh", "-c", f'mount -t tmpfs -o size=8m none {state} && exec "$0" "$@"']
    with (
        origin() as replica,
        Balancer("--replica-address", replica.address, "--state-directory", str(state), under=under) as balancer,
    ):
        post = lambda size: fetch(balancer.http, "/", method="POST", body=iter([bytes(size)])).status
        assert (post(1_000_000), post(6_000_000)) == (200, 503)
        until(lambda: not temporary_files(balancer), "the refused body to free its space")
        with unfinished_upload(balancer, 3_900_000):
            assert post(2_000_000) == 200


@pytest.mark.parametrize(
    ("setting", "headers"),
    [
        ("request-buffering = false", "Transfer-Encoding: chunked"),
        ("", "Transfer-Encoding: chunked\r\nContent-Type: application/grpc"),
        ("", "Transfer-Encoding: chunked\r\nContent-Type: application/connect+proto"),
        ("", "Transfer-Encoding: chunked\r\nConnection: upgrade\r\nUpgrade: chat"),
        ("", "Content-Length: 100"),
    ],
    ids=["off", "grpc", "connect", "upgrade", "length"],
)
def test_other_bodies_are_streamed(setting, headers):
    with serving(f"[app.shop]\nREPLICA\n{setting}") as site, site.connect() as connection:
        connection.sendall(f"POST /open HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\n1\r\na\r\n".encode())
        until(lambda: site.replica.begun == ["/open"], "the unfinished request to reach the replica")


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
