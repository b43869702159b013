"""Runs the programs and sends them requests, both to record a release and to check it."""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import subprocess
import sys

from support.ports import claim
from support.processes import Process, first_line
from support.programs import DHT, EXAMPLES, PROGRAMS, ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

# The recorded data of a release holds results of jobs and tasks. This TTL prevents them from expiring as they age.
ENVIRONMENT = {"RINGWISE_RESULT_TTL": "9999999m"}
# The members of a dht cluster store each other's addresses, so the recorded nodes need fixed ones.
NODE_HOST, NODE_PORT = "127.77.0.{}", 4379
HERE = pathlib.Path(__file__).resolve().parent


def recorded(pattern):
    """Returns the matching files of all releases."""
    files = sorted(HERE.glob(f"*/{pattern}"))
    assert files, f"no release has {pattern}"
    return files


def title(file):
    return f"{file.parent.name}-{file.name.split('.')[0]}"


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
    """Sends an HTTP request, with `body` as JSON. Returns the response, with its body in the attribute `text`."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=WAIT_SECONDS_MAX)) as connection:
        if body is not None:
            body, headers = json.dumps(body), {"Content-Type": "application/json", **dict(headers)}
        connection.request(method, path, body, dict(headers))
        response = connection.getresponse()
        response.text = response.read().decode(errors="replace")
        return response


def ask(address, path, body=None, headers=()):
    """Sends a GET request, or a POST request if there is a body. Returns the JSON, or raises OSError."""
    response = request(address, "GET" if body is None else "POST", path, body, headers)
    if response.status >= 300:
        raise OSError(f"{path} returned {response.status} {response.text}")
    return json.loads(response.text)


def dht_nodes(nodes, folder):
    """Runs a node of dht for each list of options in `nodes`."""
    for index in range(len(nodes)):
        # This fails if another program listens there.
        socket.create_server((NODE_HOST.format(index + 1), NODE_PORT)).close()
    return running([[DHT, "serve", *options] for options in nodes], folder)


def ask_first_node(*words):
    """Returns the output of redis-cli for a command. It is empty while the first of `dht_nodes` is not listening."""
    command = ["redis-cli", "-h", NODE_HOST.format(1), "-p", str(NODE_PORT), *words]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX).stdout


@contextlib.contextmanager
def dht_member(folder):
    """Runs a cluster of one node as the leader. Yields a function that returns the lines of a request's reply."""
    options = ["--port", "0", "--data", "data", "--key-file", "key"]
    with serving(DHT, "serve", *options, cwd=folder, kill=True) as ready:
        cli = lambda line: run("redis-cli", "-p", ready["resp"].rsplit(":", 1)[1], *line.split()).splitlines()
        until(lambda: cli("set probe 1") == ["OK"], "a write")
        yield cli


@contextlib.contextmanager
def faas_store(folder, is_shared):
    """Yields the value of `--store` for the data in `folder`. For a shared store, a dht serves that data."""
    if not is_shared:
        yield f"log:{folder}"
        return
    with serving(DHT, "serve", "--port", "0", "--data", folder) as ready:
        yield f"redis://{ready['resp']}"


@contextlib.contextmanager
def shortener(folder):
    """Runs the library's example `shortener`, which keeps its links in a table. Yields its address."""
    address = f"127.0.0.1:{claim()}"
    with running([[EXAMPLES / "shortener", folder, address]], folder):
        until(lambda: request(address, "GET", "/unknown").status == 404, "the shortener to start")
        yield address


def balancer(folder):
    """Runs the balancer of `folder/balancer.toml`. The command of its replicas finds `balancer` through PATH."""
    path = f"PATH={PROGRAMS}:{os.environ['PATH']}"
    return serving("env", path, "balancer", "serve", "--config", "balancer.toml", cwd=folder)


def deployment(admin):
    """Returns the parts of the balancer's report on the application `shop` that come from the state directory."""
    report = ask(admin, "/apps/shop")
    versions = [[each[key] for key in ("version", "runs", "created_at")] for each in report["versions"]]
    return {"versions": versions} | {key: report[key] for key in ("version", "previous", "canary", "scale")}


def python_interface():
    """Returns the output of python_api.py for the client in this tree."""
    return run("env", f"PYTHONPATH={ROOT}/systems/faas/client/src", sys.executable, "-B", HERE / "python_api.py")
