"""Tests `--read-token-file` and `--max-failed-logins` in every program."""

import base64
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import uuid
from contextlib import closing, contextmanager
from pathlib import Path

import dill
import pytest
from support.ports import address, addresses, claim
from support.processes import Process, freeze
from support.programs import FAAS, WAVES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from common.serving import serving

FULL, READER = "full-token", "read-token"
FAILURES_MAX = 5
# Only the last of these wrong tokens reaches the limit, because a repeated token counts once.
GUESSES = ["stale-token"] * FAILURES_MAX + [f"wrong-token-{number}" for number in range(1, FAILURES_MAX)]


@contextmanager
def token_files():
    with tempfile.TemporaryDirectory() as folder:
        for name, token in [("full", FULL), ("readers", READER), *zip(GUESSES, GUESSES)]:
            Path(folder, name).touch(0o600)
            Path(folder, name).write_text(token)
        yield folder


@contextmanager
def running(command):
    """Runs a program on one core, because each core counts failed logins separately."""
    program, *words = command.split()
    words += ["--port", "0", "--cores", str(min(os.sched_getaffinity(0))), "--log-level", "error"]
    words += ["--auth-file", "full", "--read-token-file", "readers", "--max-failed-logins", str(FAILURES_MAX)]
    with token_files() as folder, serving(program, *words, folder=folder) as keys:
        yield keys


def ask(at, request, token=None, source="127.0.0.1", body=None):
    with closing(http.client.HTTPConnection(*at, timeout=WAIT_SECONDS_MAX, source_address=(source, 0))) as connection:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        headers |= {"Content-Type": "application/json"} if body else {}
        connection.request(*request.split(), body and json.dumps(body), headers)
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
    for guess in GUESSES:
        assert ask(at, "GET /", guess, other).status == 401
    refused = ask(at, "GET /", FULL, other)
    assert (refused.status, refused.getheader("Retry-After")) == (429, "60")
    assert ask(at, "GET /healthz", source=other).status in (200, 503)
    lines = ask(at, "GET /metrics", READER).text.splitlines()
    for name, count in [("web_logins_failed_total", len(GUESSES)), ("web_logins_locked_out_total", 1)]:
        assert sum(int(line.split()[-1]) for line in lines if line.startswith(name)) == count, name


def check_hidden(at, paths):
    """Checks that a read-only token can read the paths, and finds none of the values that begin with `private-`."""
    for path in paths:
        response = ask(at, f"GET {path}", READER)
        assert response.status == 200 and "private-" not in response.text, (path, response.status, response.text)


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
        with socket.create_connection(address(keys["resp"]), timeout=WAIT_SECONDS_MAX) as client:
            client.sendall(f"AUTH {READER}\r\n".encode())
            assert client.makefile().readline().startswith("-WRONGPASS")


def test_faas():
    task = uuid.uuid4()
    with running("faas serve --store memory") as keys:
        forbidden = ["POST /register_function", f"GET /result/{task}", "GET /data/0", f"DELETE /task/{task}"]
        check(address(keys["http"]), ["/ui", "/tasks", "/live"], forbidden)


def test_faas_hides_environment_output_and_error_messages():
    # Without `recurse`, the function would refer to this module, which the worker cannot import.
    pickled = lambda value: base64.b64encode(dill.dumps(value, recurse=True)).decode()
    function = pickled(lambda text: print(text) or int(text))
    with running(f"faas serve --store memory --workers 1 --python {sys.executable} --allow-unrestricted") as keys:
        at = address(keys["http"])
        call = lambda request, body=None: json.loads(ask(at, request, FULL, body=body).text)
        made = call("POST /register_function", {"name": "parse", "payload": function, "env": {"KEY": "private-value"}})
        task = call("POST /execute_function", made | {"payload": pickled((("private-text",), {}))})["task_id"]
        until(lambda: "private-text" in call(f"GET /status/{task}").get("error", ""), "the task to fail")
        check_hidden(at, ["/", f"/status/{task}", "/tasks", "/functions", "/workers", "/groups", "/metrics"])
        assert json.loads(ask(at, "GET /tasks", READER).text)["tasks"][0]["error"] == "ValueError"
        assert ask(at, f"GET /output/{task}", READER).status == 403


def test_faas_workers():
    # Failures count for a minute, and a busy machine can take longer to start these workers. So they start before the
    # service, and each stays frozen until it is its turn to log in.
    port = claim()
    workers = []
    with token_files() as folder:
        for file in ["readers", *GUESSES, "full"]:
            worker = Process([FAAS, "worker", "--auth-file", file, "1", f"tcp://127.0.0.1:{port}"], cwd=folder)
            until(lambda worker=worker: "cannot be reached" in worker.logged(), "the first attempt to connect")
            freeze(worker)
            workers.append((file, worker))
    with running(f"faas serve --store memory --mode pull --dispatch-port {port}"):
        for file, worker in workers:
            worker.send_signal(signal.SIGCONT)
            until(lambda worker=worker: "refuses this worker" in worker.logged(), "a refusal")
            worker.kill_tree()
            # The last guess reaches the limit, so its worker is locked out if it tries again before it is killed.
            if file != GUESSES[-1]:
                assert ("too many wrong tokens" in worker.logged()) == (file == "full")


def test_scheduler():
    with running("scheduler up --workers 1") as keys:
        check(address(keys["client"]), ["/api/v1/jobs"], ["POST /api/v1/jobs", "POST /send_payload"])
        check(addresses(keys["nodes"])[0], ["/api/v1/nodes"], ["POST /api/v1/jobs", "GET /stop"])
        # If a local script sends wrong tokens, the nodes lock out 127.0.0.1. The process that serves the web page also
        # connects to the nodes from that address, but must keep working for clients at other addresses. That process
        # keeps its own count of failed logins.
        page = address(keys["client"])
        for at in [*addresses(keys["nodes"]), address(keys["log"]), page]:
            statuses = [ask(at, "GET /api/v1/jobs", token).status for token in [*GUESSES, FULL]]
            assert statuses == [401] * len(GUESSES) + [429], (at, statuses)
        assert ask(page, "GET /api/v1/jobs", FULL, "127.0.0.8").status == 200


def test_scheduler_hides_environment_and_standard_input():
    job = {"program": "pass", "env": {"KEY": "private-value"}, "stdin": "private-input"}
    file = {"jobs": {"backup": job}, "schedules": {"yearly": {"cron": "@yearly"}}}
    with running("scheduler up --workers 1 --allow-unrestricted") as keys:
        page = address(keys["client"])
        assert ask(page, "PUT /api/v1/definitions/file", FULL, body=file).status == 200
        assert ask(page, "POST /api/v1/run/yearly", FULL).status < 300
        [job] = json.loads(ask(page, "GET /api/v1/jobs", FULL).text)["jobs"]
        paths = ["jobs?whole=1", f"jobs/{job['id']}", f"runs/{job['run']}", "definitions", "schedules/yearly"]
        for at in [page, addresses(keys["nodes"])[0]]:
            assert "private-value" in ask(at, "GET /api/v1/definitions/file", FULL).text
            assert ask(at, "GET /api/v1/definitions/file", READER).status == 403
            check_hidden(at, ["/", "/metrics", *(f"/api/v1/{path}" for path in paths)])


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("readers", "needs --auth-file"),
        ("full --auth-file full", "also in --auth-file"),
        ("absent --auth-file full", "--read-token-file absent"),
    ],
    ids=["alone", "shared-token", "absent-file"],
)
def test_unsafe_combinations_are_refused(options, text):
    with token_files() as folder:
        command = [WAVES, "up", "--port", "0", "--read-token-file", *options.split()]
        done = subprocess.run(
            command, check=False, capture_output=True, text=True, cwd=folder, timeout=WAIT_SECONDS_MAX
        )
        assert done.returncode == 2 and text in done.stderr, done
