"""Tests that a stop waits for open work without keeping visitors out, and reports the work that it interrupts."""

import contextlib
import os
import re
import signal
import socket

import pytest
from support.ports import claim
from support.process_tree import alive
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer.manual_replica import read_until
from balancer.routed import configured, fetch
from balancer.server import Balancer

# The job is silent for longer than any of the short timeouts of a stop.
APPLICATION = r"""
const polls = [];
require("http").createServer((request, response) => {
  if (request.url === "/poll") return polls.push(response);
  if (request.url === "/polls") return response.end(String(polls.length));
  if (request.url === "/answer") polls.splice(0).forEach((poll) => poll.end("answer"));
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
WORKER = """stop-signal = "TERM"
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


def order(balancer, action):
    """Sends an operation, and returns the connection on which its result arrives."""
    connection = socket.create_connection(balancer.admin, WAIT_SECONDS_MAX)
    connection.sendall(f"POST /apps/site/{action} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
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
                total = f"a request was interrupted because of --{option} (10 in all)".encode()
                until(lambda: total in fetch(balancer.admin, "/problems").body, "the problem")
        for stream in streams:
            await_end(stream)
        until(lambda: count_interruptions(balancer, option) == 10, "the warnings")
        assert "at Server-1" not in balancer.process.logged()
        entry = until(lambda: re.search("GET /socket.*\n", (site.folder / "access.log").read_text()), "the entry")
        assert entry[0].endswith(" cut\n")


def test_a_short_websocket_timeout_limits_all_requests_in_a_hot_upgrade():
    with (
        serving(PATIENT + 'websocket-drain-timeout = "100ms"\n' + SITE) as (site, balancer),
        open_stream(balancer.http, "/", UPGRADE) as tunnel,
        send(balancer.http, "/poll") as poll,
    ):
        until(lambda: site.get("/polls").body == b"1", "the poll to arrive")
        balancer.process.send_signal(signal.SIGUSR2)
        balancer.await_successor()
        await_end(tunnel)
        receive(poll, b"The balancer is shutting down")
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0
        until(lambda: count_interruptions(balancer, "websocket-drain-timeout") == 2, "the warning")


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
