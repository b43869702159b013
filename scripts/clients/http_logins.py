"""Tests `--read-token-file` and `--max-failed-logins` in every program. The programs must share a directory."""

import http.client
import os
import socket
import subprocess
import sys
import tempfile
import uuid
from contextlib import closing, contextmanager
from pathlib import Path

from _replicas import until
from _server import address, addresses, ready, run, stop

PROGRAMS = Path(sys.argv[1]).resolve().parent
FULL, READER = "full-token", "read-token"
FAILURES_MAX = 5


@contextmanager
def token_files():
    with tempfile.TemporaryDirectory() as folder:
        for name, token in [("full", FULL), ("readers", READER), ("stale", "stale-token")]:
            Path(folder, name).touch(0o600)
            Path(folder, name).write_text(token)
        yield folder


@contextmanager
def running(command):
    """Runs a program on one core, because each core counts failed logins separately."""
    program, *words = command.split()
    words += ["--port", "0", "--cores", str(min(os.sched_getaffinity(0))), "--log-level", "error"]
    words += ["--auth-file", "full", "--read-token-file", "readers", "--max-failed-logins", str(FAILURES_MAX)]
    with token_files() as folder:
        process = subprocess.Popen([PROGRAMS / program, *words], stdout=subprocess.PIPE, text=True, cwd=folder)
        try:
            yield ready(process, program)
        finally:
            stop(process)


def ask(at, request, token=None, source="127.0.0.1"):
    with closing(http.client.HTTPConnection(*at, timeout=60, source_address=(source, 0))) as connection:
        connection.request(*request.split(), headers={"Authorization": f"Bearer {token}"} if token else {})
        response = connection.getresponse()
        response.text = "" if request == "GET /live" else response.read().decode()
        return response


def check(at, reads, forbidden):
    for path in ["/", "/kit.js", "/metrics", *reads]:
        statuses = [ask(at, f"GET {path}", token).status for token in [None, READER, FULL]]
        assert statuses == [401, 200, 200], (path, statuses)
    for request in forbidden:
        statuses = [ask(at, request, token).status for token in [None, READER]]
        assert statuses == [401, 403], (request, statuses)
    other = "127.0.0.9"
    for _ in range(FAILURES_MAX):
        assert ask(at, "GET /", "wrong", other).status == 401
    refused = ask(at, "GET /", FULL, other)
    assert (refused.status, refused.getheader("Retry-After")) == (429, "60")
    assert ask(at, "GET /healthz", source=other).status in (200, 503)
    lines = ask(at, "GET /metrics", READER).text.splitlines()
    for name, count in [("web_logins_failed_total", FAILURES_MAX), ("web_logins_locked_out_total", 1)]:
        assert sum(int(line.split()[-1]) for line in lines if line.startswith(name)) == count, name


def test_balancer():
    with running("balancer serve --admin-port 0 --replicas 1") as keys:
        changes = ["POST /reload", "POST /kill", "GET /add", "DELETE /rm"]
        check(address(keys["admin"]), ["/rep", "/replicas"], changes)
        assert ask(address(keys["admin"]), "POST /reload", FULL).status == 200
        assert [ask(address(keys["http"]), f"GET {path}").status for path in ["/rep", "/home"]] == [401, 200]


def test_waves():
    with running("waves up --units 2") as keys:
        check(address(keys["http"]), ["/state", "/live"], ["GET /finn_ws", "GET /ws", "POST /kill"])
    with running("waves up --units 2 --processes") as keys:
        check(addresses(keys["units"])[1], ["/specs"], ["GET /add_task"])


def test_dht():
    with running("dht serve") as keys:
        check(address(keys["metrics"]), ["/keys", "/replication", "/live"], [])
        assert ask(address(keys["metrics"]), "GET /healthz/leader").status == 200
        with socket.create_connection(address(keys["resp"]), timeout=60) as client:
            client.sendall(f"AUTH {READER}\r\n".encode())
            assert client.makefile().readline().startswith("-WRONGPASS")


def test_faas():
    task = uuid.uuid4()
    with running("faas serve --store memory") as keys:
        forbidden = ["POST /register_function", f"GET /result/{task}", "GET /data/0", f"DELETE /task/{task}"]
        check(address(keys["http"]), ["/ui", "/tasks", "/live"], forbidden)


def test_faas_workers():
    with running("faas serve --store memory --mode pull") as keys, token_files() as folder:
        for file in ["readers", *["stale"] * FAILURES_MAX, "full"]:
            command = [PROGRAMS / "faas", "worker", "--auth-file", file, "1", f"tcp://{keys['dispatch']}"]
            log = Path(folder, "log")
            with log.open("w") as output:
                worker = subprocess.Popen(command, stdout=output, stderr=output, cwd=folder)
            try:
                until(lambda log=log: "refuses this worker" in log.read_text(), "a refusal")
            finally:
                stop(worker)
        assert "too many wrong tokens" in log.read_text()


def test_scheduler():
    with running("scheduler up --workers 1") as keys:
        check(address(keys["client"]), ["/api/v1/jobs"], ["POST /api/v1/jobs", "POST /send_payload"])
        check(addresses(keys["nodes"])[0], ["/api/v1/nodes"], ["POST /api/v1/jobs", "GET /stop"])
        # If a local script sends a stale token, the nodes lock out 127.0.0.1. The process that serves the web page also
        # connects to the nodes from that address, but must keep working for clients at other addresses. That process
        # keeps its own count of failed logins.
        page = address(keys["client"])
        for at in [*addresses(keys["nodes"]), address(keys["log"]), page]:
            statuses = [ask(at, "GET /api/v1/jobs", "stale").status for _ in range(FAILURES_MAX + 1)]
            assert statuses == [401] * FAILURES_MAX + [429], (at, statuses)
        assert ask(page, "GET /api/v1/jobs", FULL, "127.0.0.8").status == 200


def test_unsafe_combinations_are_refused():
    with token_files() as folder:
        for options, text in [
            ("readers", "needs --auth-file"),
            ("full --auth-file full", "also in --auth-file"),
            ("absent --auth-file full", "--read-token-file absent"),
        ]:
            command = [PROGRAMS / "waves", "up", "--port", "0", "--read-token-file", *options.split()]
            done = subprocess.run(command, check=False, capture_output=True, text=True, cwd=folder, timeout=60)
            assert done.returncode == 2 and text in done.stderr, done


if __name__ == "__main__":
    run(sys.modules[__name__])
