"""Tests that a stop waits for open work without keeping visitors out, and reports the work that it interrupts."""

import collections
import contextlib
import ctypes
import os
import random
import re
import signal
import socket
import struct
import time

import pytest
from support.ports import claim
from support.process_tree import alive
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer import slow_flow
from balancer.manual_replica import read_until
from balancer.routed import configured, fetch
from balancer.server import Balancer

# The job is silent for longer than any of the short timeouts of a stop.
APPLICATION = r"""
const polls = [];
require("http").createServer((request, response) => {
  if (request.url === "/poll") return polls.push(response);
  if (request.url === "/upload") return response.write("started"), request.resume().on("end", () => response.end("stored"));
  if (request.url === "/polls") return response.end(String(polls.length));
  if (request.url === "/answer") polls.splice(0).forEach((poll) => poll.end("answer"));
  if (request.url === "/drip") {
    const timer = setInterval(() => response.write("started"), 50);
    return polls.push({ end: (text) => (clearInterval(timer), response.end(text)) });
  }
  if (request.url === "/file") return response.end(Buffer.alloc(60000));
  if (!["/job", "/dashboard"].includes(request.url)) return response.end(String(process.pid));
  response.writeHead(200, { "Content-Type": "text/event-stream" }).write("data: started\n\n");
  if (request.url === "/job") setTimeout(() => response.end("data: result\n\n"), 12000);
  else setInterval(() => response.write("data: 1\n\n"), 100);
}).on("upgrade", (_, socket) => {
  socket.on("error", () => {}).on("end", () => socket.destroy()).resume();
  socket.write("HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nstarted");
}).listen(process.argv.at(-1), "127.0.0.1");
"""
NGINX = """
daemon off; pid nginx.pid; error_log nginx.log;
events {}
http {
    access_log off;
    server { listen 127.0.0.1:PORT; location / { proxy_pass http://127.0.0.1:REPLICA; proxy_buffering off; } }
}
"""
SITE = '[app.site]\nreplicas = 1\nreplica-command = "node app.js {port}"\n'
PATIENT = 'drain-timeout = "5m"\n'
WORKER = """
worker-command = "sh -c 'trap \\"touch signalled\\" TERM; echo $$ > worker; until [ -e finish ]; do sleep 0.05; done'"
"""
UPGRADE = "Connection: upgrade\r\nUpgrade: websocket\r\n"


@contextlib.contextmanager
def serving(config):
    with configured(config) as site:
        site.write("app.js", APPLICATION)
        with Balancer("--config", "balancer.toml", folder=site.folder, log_level="info") as site.balancer:
            site.balancer.settled(1)
            yield site, site.balancer


def start_nginx(folder):
    """Starts nginx in front of the application, and returns its process and address."""
    replica, port = claim(), claim()
    start_server(["node", "-e", APPLICATION, str(replica)], replica)
    (folder / "nginx.conf").write_text(NGINX.replace("REPLICA", str(replica)).replace("PORT", str(port)))
    return start_server(["nginx", "-p", folder, "-c", "nginx.conf"], port), ("127.0.0.1", port)


def send(address, path, headers=""):
    connection = socket.create_connection(address, WAIT_SECONDS_MAX)
    connection.sendall(f"GET {path} HTTP/1.1\r\nHost: a\r\n{headers}\r\n".encode())
    return connection


def receive(connection, text):
    received = b""
    while text not in received:
        part = connection.recv(65536)
        assert part, f"the response has ended without {text}: {received}"
        received += part


def open_stream(address, path="/dashboard", headers=""):
    stream = send(address, path, headers)
    receive(stream, b"started")
    return stream


def await_end(connection):
    with contextlib.suppress(ConnectionResetError):
        while connection.recv(65536):
            pass


def await_wind_down(balancer):
    until(lambda: "still serving" in balancer.process.logged(), "the wait for the open work")


def await_worker(site):
    return int(until((site.folder / "worker").read_text, "the task to begin"))


def order(balancer, action, app="site"):
    """Sends an operation, and returns the connection on which its result arrives."""
    connection = socket.create_connection(balancer.admin, WAIT_SECONDS_MAX)
    connection.sendall(f"POST /apps/{app}/{action} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    return connection


def test_a_deploy_waits_for_a_quiet_event_stream_like_a_reload_of_nginx(tmp_path):
    nginx, address = start_nginx(tmp_path)
    with (
        serving(SITE) as (_, balancer),
        open_stream(balancer.http, "/job") as ours,
        open_stream(address, "/job") as theirs,
    ):
        nginx.send_signal(signal.SIGHUP)
        with order(balancer, "deploy") as deploy:
            receive(deploy, b"successful")
        for stream in theirs, ours:
            receive(stream, b"result")
        assert "interrupted" not in balancer.process.logged()


def test_an_open_dashboard_keeps_no_visitor_out_during_a_restart(tmp_path):
    # nginx gets back quickly by ending the stream, and every other open request with it.
    nginx, address = start_nginx(tmp_path)
    with open_stream(address) as dashboard:
        nginx.terminate()
        await_end(dashboard)
    with serving(PATIENT + SITE) as (site, balancer):
        with open_stream(balancer.http):
            balancer.process.terminate()
            await_wind_down(balancer)
            assert fetch(balancer.admin, "/healthz").status == 503
            assert site.get("/").status == 200
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_a_stopping_balancer_replaces_a_replica_and_finishes_a_later_request():
    with serving(PATIENT + SITE + WORKER) as (site, balancer):
        worker = await_worker(site)
        first = int(site.get("/").body)
        balancer.process.terminate()
        until((site.folder / "signalled").exists, "the worker's signal")
        os.kill(first, signal.SIGKILL)
        until(lambda: not alive([first]), "the replica to die")
        assert int(site.get("/").body) != first
        with send(balancer.http, "/poll") as poll:
            until(lambda: site.get("/polls").body == b"1", "the poll to arrive")
            site.write("finish", "")
            until(lambda: not alive([worker]), "the worker to exit")
            site.get("/answer")
            receive(poll, b"answer")
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_a_stopping_balancer_serves_until_a_closed_connection_has_been_read():
    with serving(PATIENT + SITE) as (site, balancer), socket.socket() as download:
        download.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        download.connect(balancer.http)
        download.sendall(b"GET /file HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        read_until(download, b"\r\n\r\n")
        balancer.process.terminate()
        await_wind_down(balancer)
        assert site.get("/").status == 200
        assert len(download.makefile("rb").read()) == 60000
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_a_stop_first_deploy_serves_until_the_open_work_has_finished():
    with serving(PATIENT + SITE + WORKER + "stop-first = true") as (site, balancer):
        worker = await_worker(site)
        first = site.get("/").body
        with open_stream(balancer.http, "/", UPGRADE) as tunnel, order(balancer, "deploy") as deploy:
            until((site.folder / "signalled").exists, "the worker's signal")
            assert site.get("/").body == first
            site.write("finish", "")
            until(lambda: not alive([worker]), "the worker to exit")
            assert site.get("/").body == first
            tunnel.close()
            receive(deploy, b"successful")
        assert site.get("/").body != first


def count_interruptions(balancer, option):
    reports = re.findall(rf"interrupted because of --{option}(?: \(and (\d+) more\))?", balancer.process.logged())
    return sum(1 + int(others or 0) for others in reports)


@pytest.mark.parametrize(
    ("stop", "websockets", "option"),
    [
        *((stop, "", "drain-timeout") for stop in ["deploy", "stop-first", "SIGTERM", "SIGUSR2"]),
        *((stop, 'websocket-drain-timeout = "400ms"', "websocket-drain-timeout") for stop in ["deploy", "SIGUSR2"]),
        *((stop, 'websocket-drain-timeout = "5m"', "drain-timeout") for stop in ["stop-first", "SIGTERM"]),
    ],
)
def test_interrupted_requests_are_reported_once_with_their_timeout(stop, websockets, option):
    """`option` ends the nine streams, whereas the drain timeout always ends the POST request."""
    expected = collections.Counter([option] * 9 + ["drain-timeout"])
    config = f'access-log = "access.log"\ndrain-timeout = "200ms"\n{websockets}\n'
    with (
        serving(config + SITE + "stop-first = true" * (stop == "stop-first")) as (site, balancer),
        contextlib.ExitStack() as stack,
    ):
        streams = [stack.enter_context(open_stream(balancer.http)) for _ in range(8)]
        streams.append(stack.enter_context(open_stream(balancer.http, "/socket", UPGRADE)))
        post = stack.enter_context(socket.create_connection(balancer.http, WAIT_SECONDS_MAX))
        post.sendall(b"POST /poll HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n")
        until(lambda: site.get("/polls").body == b"1", "the poll to arrive")
        if stop.startswith("SIG"):
            balancer.process.send_signal(signal.Signals[stop])
            if stop == "SIGUSR2":
                balancer.await_successor()
            receive(post, b"The balancer is shutting down")
            assert balancer.process.wait(WAIT_SECONDS_MAX) == 0
        else:
            with order(balancer, "deploy"):
                receive(post, b"The balancer stopped the replica")
                total = f"a request was interrupted because of --{option} ({expected[option]} in all)".encode()
                until(lambda: total in fetch(balancer.admin, "/problems").body, "the problem")
        for stream in streams:
            await_end(stream)
        until(lambda: {each: count_interruptions(balancer, each) for each in expected} == expected, "the warnings")
        assert "at Server-1" not in balancer.process.logged()
        entry = until(lambda: re.search("GET /socket.*\n", (site.folder / "access.log").read_text()), "the entry")
        assert entry[0].endswith(" cut\n")


def begin_stop(balancer, stop, stack):
    if stop.startswith("SIG"):
        balancer.process.send_signal(signal.Signals[stop])
    else:
        stack.enter_context(order(balancer, "deploy"))
    if stop == "SIGUSR2":
        balancer.await_successor()


@pytest.mark.parametrize("stop", ["deploy", "stop-first", "SIGTERM", "SIGUSR2"])
def test_a_short_websocket_timeout_ends_only_websockets_and_event_streams(stop):
    config = PATIENT + 'websocket-drain-timeout = "100ms"\n' + SITE + "stop-first = true" * (stop == "stop-first")
    with serving(config) as (_, balancer), contextlib.ExitStack() as stack:
        streams = [open_stream(balancer.http, "/", UPGRADE), open_stream(balancer.http)]
        upload = stack.enter_context(begin_upload(balancer.http))
        begin_stop(balancer, stop, stack)
        for stream in streams:
            await_end(stack.enter_context(stream))
        finish_upload(upload)
        until(lambda: count_interruptions(balancer, "websocket-drain-timeout") == 2, "the warning")


def test_a_long_websocket_timeout_does_not_keep_a_replica_for_other_requests():
    with (
        serving('drain-timeout = "200ms"\nwebsocket-drain-timeout = "5m"\n' + SITE) as (_, balancer),
        open_stream(balancer.http, "/drip") as download,
        order(balancer, "deploy"),
    ):
        await_end(download)
        until(lambda: count_interruptions(balancer, "drain-timeout") == 1, "the warning")


def begin_upload(address):
    """Returns once the replica has received the head of a request whose body is incomplete."""
    upload = send(address, "/upload", "Content-Length: 2\r\n")
    upload.sendall(b"a")
    if not upload.recv(1, socket.MSG_PEEK):
        upload.close()
        raise ConnectionResetError
    receive(upload, b"started")
    return upload


def finish_upload(upload):
    upload.sendall(b"a")
    receive(upload, b"stored")


def is_refused(address):
    """Fails with a timeout if a visitor is left waiting."""
    try:
        return fetch(address, "/").status != 200
    except ConnectionError:
        return True


def close_ports_while_busy(balancer, stack):
    """Begins a shutdown with a request open at all times, as on a busy site. Returns the upload that is open when the ports close."""
    upload = stack.enter_context(begin_upload(balancer.http))
    balancer.process.terminate()
    await_wind_down(balancer)
    with contextlib.suppress(ConnectionError):
        while True:
            following = stack.enter_context(begin_upload(balancer.http))
            finish_upload(upload)
            upload = following
    return upload


def vanish(connection):
    """Makes the socket drop all packets, like a laptop that has been closed."""
    so_attach_filter, return_constant = 26, 6
    program = ctypes.create_string_buffer(struct.pack("HBBI", return_constant, 0, 0, 0))
    connection.setsockopt(socket.SOL_SOCKET, so_attach_filter, struct.pack("HP", 1, ctypes.addressof(program)))


@pytest.mark.parametrize("headers", ["", UPGRADE], ids=["idle", "websocket"])
def test_a_vanished_client_does_not_prolong_a_shutdown(headers):
    config = PATIENT + 'websocket-drain-timeout = "100ms"\n' + SITE
    with serving(config) as (_, balancer), send(balancer.http, "/file", headers) as client:
        read_until(client, b"started" if headers else bytes(60000))
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        vanish(client)
        balancer.process.terminate()
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0
        assert count_interruptions(balancer, "drain-timeout") == 0


def test_a_download_that_finishes_after_its_drain_timeout_does_not_prolong_a_shutdown():
    hasty = SITE.replace("site", "hasty") + 'host = "hasty"\ndrain-timeout = "1ms"\n'
    # The download outlives its timeout only if its core waits for the upload.
    config = PATIENT + 'cores = "0"\nidle-timeout = "5m"\n' + SITE
    with serving(config) as (site, balancer), contextlib.ExitStack() as stack:
        site.configure(config + hasty)
        site.run("deploy", "hasty")
        download = stack.enter_context(socket.socket())
        download.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        download.connect(balancer.http)
        download.sendall(b"GET /file HTTP/1.1\r\nHost: hasty\r\n\r\n")
        read_until(download, b"\r\n\r\n")
        until(lambda: balancer.metric("balancer_in_flight") == 0, "the response to leave the replica")
        upload = close_ports_while_busy(balancer, stack)
        # The ports close shortly before the cores begin their shutdown.
        time.sleep(1)
        assert len(download.makefile("rb").read(60000)) == 60000
        finish_upload(upload)
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_a_silent_client_does_not_keep_the_old_process_of_a_hot_upgrade_without_a_head_timeout():
    config = 'head-timeout = "0"\nidle-timeout = "5s"\n' + SITE
    with serving(config) as (_, balancer), socket.create_connection(balancer.http):
        balancer.process.send_signal(signal.SIGUSR2)
        balancer.await_successor()
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


@pytest.mark.parametrize("origin", ["top level", "section", "reload"])
def test_the_last_request_of_a_shutdown_gets_its_drain_timeout_and_later_ones_are_refused(origin, tmp_path):
    hasty = 'drain-timeout = "1ms"\n'
    config = {"top level": PATIENT + SITE, "section": hasty + SITE + PATIENT, "reload": hasty + SITE}[origin]
    with serving(config + 'stop-timeout = "1ms"') as (site, balancer), contextlib.ExitStack() as stack:
        if origin == "reload":
            site.configure(PATIENT + SITE)
            site.run("reload")
        upload = close_ports_while_busy(balancer, stack)
        # Each core closes its own listener, so another core may still accept for a moment.
        until(lambda: is_refused(balancer.http), "all cores to close their ports")
        if origin == "top level":
            # The control is nginx's graceful stop, during a job that takes 12 s.
            nginx, address = start_nginx(tmp_path)
            job = stack.enter_context(open_stream(address, "/job"))
            nginx.send_signal(signal.SIGQUIT)
            until(lambda: is_refused(address), "nginx to close its port")
            receive(job, b"result")
        else:
            time.sleep(3)
        finish_upload(upload)
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_a_hot_upgrade_finishes_advancing_transfers_and_first_requests_like_a_reload_of_nginx(tmp_path):
    nginx, theirs = start_nginx(tmp_path)
    config = 'drain-timeout = "3s"\nwebsocket-drain-timeout = "0"\nhead-timeout = "1m"\n' + SITE
    with serving(config) as (_, balancer), contextlib.ExitStack() as stack:
        addresses = [theirs, balancer.http]
        silent = [stack.enter_context(socket.create_connection(each, WAIT_SECONDS_MAX)) for each in addresses]
        downloads = [stack.enter_context(open_stream(each, "/drip")) for each in addresses]
        nginx.send_signal(signal.SIGHUP)
        begin_stop(balancer, "SIGUSR2", stack)
        time.sleep(6)
        for connection, download in zip(silent, downloads, strict=True):
            connection.sendall(b"POST /answer HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n")
            receive(connection, b"200 OK")
            receive(download, b"answer")
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_a_hot_upgrade_waits_for_the_first_request_of_an_http2_client():
    with (
        serving('head-timeout = "1m"\n' + SITE) as (_, balancer),
        socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as client,
    ):
        client.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0))
        assert client.recv(1)
        balancer.process.send_signal(signal.SIGUSR2)
        balancer.await_successor()
        time.sleep(2)
        client.sendall(frame(1, 5, 1, b"\x82\x86\x04\x05/file\x01\x01a"))
        receive(client, bytes(100))


def test_a_signal_limits_the_old_process_of_a_hot_upgrade():
    with serving('drain-timeout = "3s"\n' + SITE) as (_, balancer), open_stream(balancer.http, "/drip") as download:
        balancer.process.send_signal(signal.SIGUSR2)
        balancer.await_successor()
        balancer.process.terminate()
        await_end(download)
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_no_stop_loses_an_accepted_request_of_a_steady_flow(full):
    seed = int(os.environ.get("RINGWISE_SEED", "1"))
    scale, drain = (1, 65) if full else (0.04, 15)
    patience = 3 * drain + WAIT_SECONDS_MAX
    stops = ["restart", "hot upgrade", "shop", "wiki"] * (2 if full else 1)
    random.Random(seed).shuffle(stops)
    config = f"""drain-timeout = "{drain}s"
response-timeout = "2m"
replica-command = "node app.js {{port}}"
[app.shop]
host = "shop"
replicas = 2
[app.wiki]
host = "wiki"
stop-first = true
"""
    address = ("127.0.0.1", claim())
    ports = ["--port", str(address[1]), "--admin-port", "0"]
    may_be_refused = set()
    with configured(config) as site, contextlib.ExitStack() as stack:
        site.write("app.js", slow_flow.APPLICATION)
        start = lambda: stack.enter_context(Balancer("--config", "balancer.toml", folder=site.folder, ports=ports))
        balancers = [start()]
        pids = [balancers[-1].pid]
        with slow_flow.flowing(address, ["shop", "wiki"], random.Random(seed), scale) as requests:
            for stop in stops:
                time.sleep(30 * scale)
                balancer = balancers[-1]
                if stop == "restart":
                    first = len(requests)
                    os.kill(balancer.pid, signal.SIGTERM)
                    until(lambda: not alive(pids), "the exit", patience)
                    balancers.append(start())
                    may_be_refused.update(range(first - 1, len(requests)))
                elif stop == "hot upgrade":
                    os.kill(balancer.pid, signal.SIGUSR2)
                    balancer.await_successor()
                else:
                    with order(balancer, "deploy", stop) as deploy:
                        deploy.settimeout(patience)
                        receive(deploy, b"successful")
                pids.append(balancers[-1].pid)
        begun = set(map(int, (site.folder / "begun").read_text().split()))
        failed = [request for request in requests if request.error]
        assert not [each for each in failed if each.number in begun or each.number not in may_be_refused]
        assert {each.error for each in failed} <= {
            "ConnectionRefusedError",
            "ConnectionResetError",
            "RemoteDisconnected",
            "BrokenPipeError",
        }
        assert {each.kind for each in requests if not each.error} == set(slow_flow.KINDS)
        assert not any("interrupted because" in each.process.logged() for each in balancers)


def test_a_shutdown_after_a_hot_upgrade_waits_for_the_requests_of_the_old_process():
    with serving(PATIENT + SITE) as (site, balancer), send(balancer.http, "/poll") as poll:
        until(lambda: site.get("/polls").body == b"1", "the poll to arrive")
        balancer.process.send_signal(signal.SIGUSR2)
        balancer.await_successor()
        os.kill(balancer.pid, signal.SIGTERM)
        await_wind_down(balancer)
        site.get("/answer")
        receive(poll, b"answer")
        until(lambda: not alive([balancer.pid]), "the new process to exit")


def test_a_second_signal_ends_the_wait_and_is_reported():
    with serving(PATIENT + SITE) as (_, balancer), open_stream(balancer.http):
        balancer.process.terminate()
        await_wind_down(balancer)
        balancer.process.terminate()
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0
        assert "all open work is interrupted" in balancer.process.logged()


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


@contextlib.contextmanager
def unread_http2_download(balancer):
    """Yields a connection whose whole response has left the replica, and waits in the balancer's socket."""
    with socket.socket() as download:
        download.settimeout(WAIT_SECONDS_MAX)
        download.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        download.connect(balancer.http)
        request = frame(1, 5, 1, b"\x82\x86\x04\x05/file\x01\x01a")
        download.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0) + frame(4, 1, 0) + request)
        until(lambda: bytes(100) in download.recv(4096, socket.MSG_PEEK), "the response to begin")
        until(lambda: balancer.metric("balancer_in_flight") == 0, "the response to leave the replica")
        yield download


def test_a_stopping_balancer_serves_until_an_http2_response_has_been_read():
    with serving(PATIENT + SITE) as (site, balancer), unread_http2_download(balancer) as download:
        balancer.process.terminate()
        await_wind_down(balancer)
        until(lambda: balancer.metric("balancer_http2_clients") == 0, "the connection to be closed")
        assert site.get("/").status == 200
        assert download.makefile("rb").read().count(0) >= 60000
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


def test_an_unread_http2_response_is_reported():
    with serving('drain-timeout = "200ms"\n' + SITE) as (_, balancer), unread_http2_download(balancer):
        balancer.process.terminate()
        until(lambda: "a request was interrupted" in balancer.process.logged(), "the warning")
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0


@contextlib.contextmanager
def tunnel_from_before_an_upgrade():
    config = 'drain-timeout = "1ms"\nwebsocket-drain-timeout = "5m"\n' + SITE
    with serving(config) as (_, balancer), open_stream(balancer.http, "/", UPGRADE) as tunnel:
        balancer.process.send_signal(signal.SIGUSR2)
        balancer.await_successor()
        yield balancer, tunnel


def test_a_deploy_keeps_a_websocket_from_before_a_hot_upgrade():
    with tunnel_from_before_an_upgrade() as (balancer, tunnel):
        old = int(balancer.ask("GET", "/")[1])
        # The second deploy takes long enough for a wrongly stopped replica to exit.
        for _ in range(2):
            with order(balancer, "deploy") as deploy:
                receive(deploy, b"successful")
        assert alive([old])
        tunnel.close()
        until(lambda: not alive([old]), "the old version to stop")
        assert "interrupt" not in balancer.process.logged()


def test_a_stop_that_cannot_wait_for_the_process_from_before_a_hot_upgrade_is_reported():
    with tunnel_from_before_an_upgrade() as (balancer, tunnel):
        os.kill(balancer.pid, signal.SIGTERM)
        await_end(tunnel)
        until(lambda: "from before the hot upgrade" in balancer.process.logged(), "the warning")


def test_a_shutdown_after_two_hot_upgrades_waits_for_the_requests_of_the_previous_process():
    with serving(PATIENT + SITE) as (site, balancer):
        with open_stream(balancer.http), send(balancer.http, "/") as idle:
            receive(idle, b"200")
            balancer.process.send_signal(signal.SIGUSR2)
            balancer.await_successor()
            # The first process closes its idle connections after it has stopped accepting.
            await_end(idle)
            poll = send(balancer.http, "/poll")
            until(lambda: site.get("/polls").body == b"1", "the poll to arrive")
            os.kill(balancer.pid, signal.SIGUSR2)
            balancer.await_successor()
        with poll:
            os.kill(balancer.pid, signal.SIGTERM)
            await_wind_down(balancer)
            site.get("/answer")
            receive(poll, b"answer")
