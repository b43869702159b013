"""Runs the programs and sends them requests, both to record a release and to check it."""

import contextlib
import http.client
import json
import os
import subprocess

from support.processes import Process, first_line
from support.timeouts import WAIT_SECONDS_MAX

# The recorded data of a release holds results of jobs and tasks. This TTL prevents them from expiring as they age.
ENVIRONMENT = {"RINGWISE_RESULT_TTL": "9999999m"}
# A program has flushed its log after this time, even if it does not wait for the disk before it replies.
FLUSH_SECONDS = 1


@contextlib.contextmanager
def serving(*args, cwd=None, kill=False):
    """Runs a server, and yields the fields of its READY line. It ends with SIGKILL if `kill`, or else with SIGTERM."""
    with Process(args, stdout=subprocess.PIPE, text=True, env=os.environ | ENVIRONMENT, cwd=cwd) as child:
        line = first_line(child)
        assert line.startswith("READY"), f"the server did not start: {child.logged()}"
        yield dict(word.split("=", 1) for word in line.split() if "=" in word)
        child.kill() if kill else child.terminate()
        child.wait(WAIT_SECONDS_MAX)


@contextlib.contextmanager
def running(commands, cwd):
    """Runs programs without waiting for them to be ready, and kills them at the end."""
    with contextlib.ExitStack() as stack:
        for words in commands:
            stack.enter_context(Process(words, cwd=cwd))
        yield


def run(*args, cwd=None, stdin=""):
    """Runs a command and returns its standard output. Raises RuntimeError if the command fails."""
    options = {"capture_output": True, "text": True, "timeout": 2 * WAIT_SECONDS_MAX}
    done = subprocess.run(args, check=False, cwd=cwd, input=stdin, **options)
    if done.returncode != 0:
        raise RuntimeError(f"{args[1:]} failed: {done.stderr[-300:]}")
    return done.stdout


def request(address, method, path, body=None, headers=()):
    """Sends an HTTP request, with `body` as JSON. Returns the response, with its body in `body` and `text`."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=WAIT_SECONDS_MAX)) as connection:
        if body is not None:
            body, headers = json.dumps(body), {"Content-Type": "application/json", **dict(headers)}
        connection.request(method, path, body, dict(headers))
        response = connection.getresponse()
        response.body = response.read()
        response.text = response.body.decode(errors="replace")
        return response


def ask(address, path, body=None, headers=()):
    """Sends a GET request, or a POST request if there is a body. Returns the JSON, or raises OSError."""
    response = request(address, "GET" if body is None else "POST", path, body, headers)
    if response.status >= 300:
        raise OSError(f"{path} returned {response.status} {response.text}")
    return json.loads(response.text)
