"""Tests that slow downloads are buffered, so that they occupy no replica. With --full, there are 1,000 of them, and `-s` shows the costs."""

import contextlib
import functools
import gzip
import http.client
import os
import random
import re
import resource
import shutil
import signal
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import http2 as h2
from support.certificates import Authority
from support.ports import address as parse_address
from support.ports import claim
from support.processes import Process
from support.stalled import connect, http2_requests, peak_mib
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer.routed import fetch, origin, serving, text_of
from balancer.server import Balancer

MEMORY_MAX_MIB = 256
MARGIN_MIB = 48
CA = Authority()
CERTIFICATE = CA.issue("server")
BODY = random.Random(1).randbytes(1 << 20)
APPLICATION = """
import random
BODY = random.Random(1).randbytes(1 << 20)
def app(environ, start_response):
    body = BODY if environ["PATH_INFO"] == "/" else b"page"
    length = len(body) + (environ["HTTP_HOST"] == "cut")
    hidden = [] if body is BODY else [("X-Accel-Buffering", "no")]
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(length)), *hidden])
    return [body]
"""
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{ worker_connections 4096; }}
http {{
    access_log off;
    proxy_temp_path buffers;
    ssl_certificate {pair.cert};
    ssl_certificate_key {pair.key};
    server {{
        listen 127.0.0.1:{port} {protocol} backlog=2048 sndbuf=64k;
        listen 127.0.0.1:{visitors};
        location / {{ proxy_pass http://{replica}; }}
    }}
}}
"""


class Http1Download:
    """Sends a request, and reads nothing until `parts` or `finish` is called."""

    def __init__(self, address, host="shop", path="/", encoding="identity"):
        self.socket = connect(address, segment_size=1460)
        self.socket.sendall(f"GET {path} HTTP/1.1\r\nHost: {host}\r\nAccept-Encoding: {encoding}\r\n\r\n".encode())

    def finish(self):
        with self.socket, http.client.HTTPResponse(self.socket) as response:
            response.begin()
            return response.read()

    def parts(self):
        with self.socket, http.client.HTTPResponse(self.socket) as response:
            response.begin()
            while part := response.read(16384):
                yield part


class Http2Download:
    def __init__(self, address, host="shop", tls=None):
        self.socket = connect(address, tls, segment_size=1460)
        self.socket.sendall(http2_requests(1, False, host.encode()))

    def finish(self):
        body = bytearray()
        try:
            for part in self.parts():
                body += part
        except EOFError:
            raise http.client.IncompleteRead(body) from None
        return body

    def parts(self):
        with self.socket, self.socket.makefile("rb") as stream:
            while (head := stream.read(9)) and head[3] != h2.RST_STREAM:
                payload = stream.read(int.from_bytes(head[:3]))
                if head[3] == h2.DATA:
                    yield payload
                    if head[4] & h2.END_STREAM:
                        return
        raise EOFError


each_protocol = pytest.mark.parametrize("download", [Http1Download, Http2Download])


@pytest.fixture(scope="module")
def gunicorn(tmp_path_factory):
    """Three sync workers on a Unix socket, whose kernel buffer cannot hold a response."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    folder = tmp_path_factory.mktemp("shop")
    (folder / "shop.py").write_text(APPLICATION)
    address = f"unix:{folder}/socket"
    with Process([sys.executable, "-m", "gunicorn", "--workers", "3", "--bind", address, "shop:app"], cwd=folder):
        until((folder / "socket").exists, "gunicorn to listen")
        yield address


@contextlib.contextmanager
def balancing(replica, *options, **keywords):
    # Each core has its own receive buffers, so the number of cores must not depend on the machine.
    cores = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
    with Balancer("--replicas", "1", "--replica-address", replica, "--cores", cores, *options, **keywords) as balancer:
        balancer.settled(1)
        yield balancer


def await_buffered(balancer, count):
    until(lambda: balancer.metric("balancer_response_buffers") == count, "the responses to be buffered")
    until(lambda: balancer.metric("balancer_in_flight") == 0, "the replica to be free")


def unsent_mib(port):
    """Returns the size of the kernel's send queues for the clients of a port."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return sum(int(row[4].split(":")[0], 16) for row in rows if row[1].endswith(f":{port:04X}")) >> 20


def mapped_mib(process):
    """Returns the memory that counts towards `prlimit --data`. The heap's part of it never shrinks."""
    return int(re.search(r"VmData:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]) >> 10


def read_in_turns(downloads):
    """Reads and checks one part of each download at a time, so that all of them stay slow until they end."""
    offsets = {each.parts(): 0 for each in downloads}
    while offsets:
        for parts, offset in list(offsets.items()):
            if (part := next(parts, None)) is None:
                assert offsets.pop(parts) == len(BODY)
            else:
                assert BODY.startswith(part, offset)
                offsets[parts] += len(part)


def visit(name, address):
    seconds = []
    for _ in range(21):
        start = time.monotonic()
        response = fetch(address, "/page")
        seconds.append(time.monotonic() - start)
        assert (response.body, response.headers["X-Accel-Buffering"]) == (b"page", None)
    print(f"{name}: the slowest visit took {max(seconds):.2f} s, and the median {sorted(seconds)[10] * 1000:.1f} ms")


@pytest.mark.parametrize("protocol", ["", "http2", "http2 ssl"], ids=["http1", "http2", "tls"])
def test_visitors_are_served_beside_slow_downloads_as_by_nginx(gunicorn, protocol, full, tmp_path):
    count = 1000 if full else 40
    port, visitors = claim(), claim()
    tls = CA.context() if "ssl" in protocol else None
    if tls:
        tls.set_alpn_protocols(["h2"])
    download = functools.partial(Http2Download, tls=tls) if protocol else Http1Download
    (tmp_path / "nginx.conf").write_text(
        NGINX.format(port=port, visitors=visitors, protocol=protocol, replica=gunicorn, pair=CERTIFICATE)
    )
    with start_server(["nginx", "-p", ".", "-c", "nginx.conf"], visitors, cwd=tmp_path):
        downloads = [download(("127.0.0.1", port)) for _ in range(count)]
        visit("nginx", ("127.0.0.1", visitors))
        assert all(each.finish() == BODY for each in downloads)
    limit = ["prlimit", f"--data={MEMORY_MAX_MIB << 20}"]
    with balancing(gunicorn, *CERTIFICATE.server_options(), "--tls-port", "0", under=limit) as balancer:
        assert mapped_mib(balancer) < 80
        address = parse_address(balancer.keys["tls" if tls else "http"])
        downloads = [download(address) for _ in range(count)]
        visit("balancer", balancer.http)
        until(lambda: balancer.metric("balancer_in_flight") == 0, "the replica to be free")
        unsent = unsent_mib(address[1])
        read_in_turns(downloads)
        await_buffered(balancer, 0)
        print(f"peak {peak_mib(balancer.process)} MiB, {mapped_mib(balancer)} MiB mapped, and {unsent} MiB in sockets")
        assert max(peak_mib(balancer.process) + unsent, mapped_mib(balancer)) < MEMORY_MAX_MIB - MARGIN_MIB


@each_protocol
def test_slow_downloads_take_little_memory_under_pressure(gunicorn, download):
    with balancing(gunicorn, "--buffer-memory", "16mb") as balancer:
        downloads = [download(balancer.http) for _ in range(100)]
        await_buffered(balancer, 100)
        assert unsent_mib(balancer.http[1]) < 8
        assert all(each.finish() == BODY for each in downloads)


def test_downloads_leave_the_whole_disk_budget_to_uploads():
    with serving("[app.shop]\nREPLICA\nrequest-buffering = true", "--buffer-disk", "8mb") as site:
        download = Http1Download(site.balancer.http, path="/?size=3000000")
        await_buffered(site.balancer, 1)
        # Only a buffered body gets a length.
        assert site.seen("/", method="POST", body=iter([bytes(7_000_000)]))["headers"]["content-length"] == "7000000"
        assert download.finish() == text_of(3_000_000)


@pytest.mark.root
@pytest.mark.parametrize(("size", "memory", "cause"), [("8m", "max", "nearly full"), ("1g", 32 << 20, "memory; put")])
def test_downloads_fill_neither_a_disk_nor_a_containers_memory(gunicorn, size, memory, cause, tmp_path):
    """The balancer sees a directory of the test in place of its control group."""
    (tmp_path / "memory.max").write_text(str(memory))
    state = tmp_path / "state"
    state.mkdir()
    mounts = f"mount --bind {tmp_path} /sys/fs/cgroup && mount -t tmpfs -o size={size} none {state}"
    under = ["unshare", "--mount", "sh", "-c", f'{mounts} && exec "$0" "$@"']
    with balancing(gunicorn, "--state-directory", str(state), "--buffer-memory", "16mb", under=under) as balancer:
        downloads = [Http1Download(balancer.http) for _ in range(20)]
        until(lambda: cause in fetch(balancer.admin, "/problems").body.decode(), "buffering to be refused")
        assert shutil.disk_usage(f"/proc/{balancer.pid}/root{state}").used < 7 << 20
        with ThreadPoolExecutor(len(downloads)) as pool:
            assert set(pool.map(Http1Download.finish, downloads)) == {BODY}


@pytest.mark.root
@pytest.mark.parametrize("mount_option", ["size=100k", "ro"])
def test_a_full_or_unwritable_disk_corrupts_no_download(mount_option, tmp_path):
    mount = f'mount -t tmpfs -o {mount_option} none {tmp_path} && exec "$0" "$@"'
    under = ["unshare", "--mount", "sh", "-c", mount]
    with (
        origin() as replica,
        balancing(
            replica.address, "--state-directory", str(tmp_path), under=under, env={"TMPDIR": str(tmp_path)}
        ) as balancer,
    ):
        downloads = [Http1Download(balancer.http, path="/?size=3000000") for _ in range(3)]
        until(lambda: balancer.metric("balancer_response_buffers") == 3, "buffering to begin")
        assert fetch(balancer.http, "/").status == 200
        assert balancer.metric("balancer_in_flight") == 3
        assert {each.finish() for each in downloads} == {text_of(3_000_000)}


@each_protocol
def test_a_cut_response_delivers_its_bytes_and_looks_incomplete(gunicorn, download):
    with balancing(gunicorn) as balancer:
        cut = download(balancer.http, "cut")
        until(lambda: balancer.metric("balancer_requests_total") == 1, "the request to arrive")
        until(lambda: balancer.metric("balancer_in_flight") == 0, "the replica to be free")
        with pytest.raises(http.client.IncompleteRead) as error:
            cut.finish()
        assert error.value.partial == BODY


def test_compressed_responses_are_buffered(gunicorn, full):
    with balancing(gunicorn, "--compress") as balancer:
        downloads = [Http1Download(balancer.http, encoding="gzip") for _ in range(1000 if full else 4)]
        await_buffered(balancer, len(downloads))
        assert all(gzip.decompress(each.finish()) == BODY for each in downloads)


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGUSR2])
def test_a_shutdown_or_hot_upgrade_finishes_buffered_responses(stop):
    with origin() as replica, balancing(replica.address, "--drain-timeout", "5m") as balancer:
        download = Http1Download(balancer.http, path="/?size=3000000")
        await_buffered(balancer, 1)
        os.kill(balancer.pid, stop)
        if stop == signal.SIGUSR2:
            balancer.await_successor()
        # The old process must exit although the client keeps its connection.
        with download.socket.dup():
            assert download.finish() == text_of(3_000_000)
            assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_the_replicas_header_overrides_the_option():
    with serving('[app.shop]\nREPLICA\n[[app.shop.route]]\npath = "/off"\nresponse-buffering = false') as site:
        for path, value, is_buffered in [
            ("/", "No", False),
            ("/", "other", True),
            ("/off", "", False),
            ("/off", "yes", True),
        ]:
            before = site.balancer.metric("balancer_buffered_responses_total")
            download = Http1Download(site.balancer.http, path=f"{path}?size=3000000&X-Accel-Buffering={value}")
            # The first response has had as much time to be buffered as this one.
            download.socket.recv(1, socket.MSG_PEEK)
            later = Http1Download(site.balancer.http, path="/?size=3000000")
            later.socket.recv(1, socket.MSG_PEEK)
            until(lambda held=not is_buffered: site.balancer.metric("balancer_in_flight") == held, "buffering to end")
            assert download.finish() == later.finish() == text_of(3_000_000)
            assert site.balancer.metric("balancer_buffered_responses_total") == before + 1 + is_buffered


def test_a_trusted_proxy_gets_the_header():
    with serving("[app.shop]\nREPLICA", "--trusted-proxy", "127.0.0.1") as site:
        assert site.get("/?size=1&X-Accel-Buffering=no").headers["X-Accel-Buffering"] == "no"
