"""Tests nested tasks (tasks that submit tasks), task inputs, environment variables and live output, with real workers.

The tests of the limits on the nesting depth and on the number of waiting tasks take hundreds of processes and several
minutes. Run them with `target/python/bin/pytest tests/faas/test_nested.py -m by_hand --full`.
"""

import asyncio
import base64
import concurrent.futures
import importlib
import io
import os
import pickle
import subprocess
import sys
import time
from pathlib import Path

import pytest
from ringwise import Client, ServiceError
from support.ports import claim
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.tls_programs import AUTHORITY, CLIENT, DIAL, MUTUAL, TOKEN, Program, Secrets
from support.waiting import until

from faas.pickling import by_value
from faas.server import Faas

STORES = ("memory", "redis")


@pytest.fixture
def faas(stores):
    with Faas("--workers", "1", mode="local", store=stores.new()) as faas:
        yield faas


@pytest.fixture
def client(faas):
    with Client(faas.base) as client:
        yield client
        client.cancel_all()


def result(future):
    return future.result(WAIT_SECONDS_MAX)


@by_value
def wait_for(path):
    while not os.path.exists(path):
        time.sleep(0.01)


def fibonacci(client):
    @client.function
    def fib(n):
        return n if n < 2 else sum(each.result() for each in [fib.submit(n - 1), fib.submit(n - 2)])

    return fib


def slots_of(faas):
    """Counts the processes that run tasks ("slots"). Each is forked from a template process, a "zygote"."""

    def count(pid):
        try:
            lists = [file.read_text() for file in Path(f"/proc/{pid}/task").glob("*/children")]
            is_zygote = "zygote" in Path(f"/proc/{pid}/comm").read_text()
        except OSError:
            return 0
        children = " ".join(lists).split()
        return len(children) if is_zygote else sum(map(count, children))

    return count(faas.process.pid)


def test_every_way_of_waiting_works_with_one_slot(faas, client):
    double = client.function(lambda value: 2 * value)
    unreachable = f"https://127.0.0.1:{claim()}"

    def new_client():
        import ringwise

        with ringwise.Client() as own:
            return own.submit(double, 3).result()

    async def awaits():
        return sum(await asyncio.gather(double.submit(1), double.submit(2)))

    def in_process_pool():
        with concurrent.futures.ProcessPoolExecutor(1) as pool:
            return pool.submit(lambda: double.submit(3).result()).result()

    def polls():
        future = double.submit(3)
        while not future.done():
            time.sleep(0.001)
        return future.result()

    for function in [
        lambda: double(3),
        lambda: double.submit(double.submit(1.5)).result(),
        lambda: sum(client.map(double, range(3), chunksize=2, name="inner")),
        lambda: Client(unreachable).submit(abs, -6).result(),
        lambda: concurrent.futures.wait([double.submit(3)]).done.pop().result(),
        lambda: next(concurrent.futures.as_completed([double.submit(3)])).result(),
        lambda: len(double.submit(bytes(3 << 20)).result()) >> 20,
        new_client,
        awaits,
        in_process_pool,
        polls,
    ]:
        assert result(client.submit(function)) == 6, function.__code__
    assert result(client.future(result(client.submit(lambda: double.submit(4).task_id)))) == 8
    with pytest.raises(TypeError, match="NoneType"):
        result(client.submit(lambda: double.submit(None).result()))
    with pytest.raises(ServiceError, match="GET /groups is not available within a task"):
        result(client.submit(lambda: client.groups()))
    modules = [f"ringwise.{file.stem}" for file in ROOT.glob("systems/faas/client/src/ringwise/[a-z]*.py")]
    modules.remove("ringwise.health_check")  # This plugin of django-health-check runs in the web server.
    assert result(client.submit(lambda: all(map(importlib.import_module, modules))))
    # After many quick calls, the worker sends its slot more tasks before the current one ends. fib(5), which waits
    # for nested tasks, must still finish.
    assert sum(fibonacci(client).map([1] * 100 + [5] + [1] * 100, timeout=WAIT_SECONDS_MAX)) == 205
    until(lambda: slots_of(faas) == 1)


def test_remote_workers_relay_with_tls_and_tokens(stores):
    tls = {"tls_ca": AUTHORITY.cert, "tls_client_cert": CLIENT.cert, "tls_client_key": CLIENT.key}
    serve = ["faas", "serve", "--port", 0, "--store", stores.new(), "--mode", "pull", *MUTUAL]
    with Secrets() as secrets, Program(*serve, *secrets.auth) as faas, Client(faas.url("http"), TOKEN, **tls) as client:
        options = ["--python", sys.executable, 1, faas.url("dispatch", "tls"), *DIAL, *secrets.auth]
        for mode in ["--pull", "--push"]:
            with Program("worker", "worker", mode, *options):
                assert result(fibonacci(client).submit(4)) == 3
                assert TOKEN not in result(client.submit(lambda: repr((vars(client._service), os.environ))))


def test_cancelling_a_task_cancels_its_descendants(faas, client):

    @client.function(timeout=600)
    def chain(depth):
        return chain.submit(depth - 1).result() if depth else time.sleep(600)

    def states():
        return [task["state"] for task in faas.get("/tasks").json()["tasks"]]

    root = chain.submit(2)
    until(lambda: states() == ["running"] * 3)
    root.cancel()
    until(lambda: states() == ["cancelled"] * 3)


def test_variables_reach_only_their_function(client):
    def colours():
        cached = vars(os).setdefault("colour", os.getenv("COLOUR"))  # Like a module that caches COLOUR on import.
        return cached, subprocess.getoutput("echo $COLOUR")

    for colour in [None, "red", None, "grün=1", "red", *"abcdefghij", None]:
        function = client.function(colours, env=colour and {"COLOUR": colour})
        assert result(function.submit()) == (colour, colour or "")


def test_a_rest_client_refers_to_inputs_by_persistent_id(faas):
    class Pickler(pickle.Pickler):
        def persistent_id(self, value):
            return ("ringwise.input", int(value.imag)) if isinstance(value, complex) else None

    make, lengths = faas.register(bytes), faas.register(lambda values: [len(each) for each in values])
    inputs = [faas.execute(make, 3), faas.execute(make, 2 << 20)]

    def call(*references):
        file = io.BytesIO()
        Pickler(file).dump(((references,), {}))
        body = {"function_id": lengths, "payload": base64.b64encode(file.getvalue()).decode(), "inputs": inputs}
        return faas.result(faas.post("/execute_function", json=body).json()["task_id"])[1]

    assert call(1j, 0j, 1j) == [2 << 20, 3, 2 << 20]
    assert "input 2, but the task has 2 inputs" in str(call(2j))


class Follower:
    def __init__(self, faas, future):
        self.faas, self.path = faas, f"/output/{future.task_id}"
        self.position = {"offset": 0, "attempt": 0}
        until(lambda: faas.get(self.path).ok)

    def until(self, end):
        text = ""
        while not text.endswith(end):
            answer = self.faas.get(self.path, params={**self.position, "wait": 600}).json()
            self.position = {name: answer[name] for name in self.position}
            text += answer["output"]
            assert text.endswith(end) or answer["status"] in ("QUEUED", "RUNNING"), text[-200:]
        return text


def test_output_can_be_followed(faas, client, public_path):
    lines = "".join(f"line {number}\n" for number in range(5000))

    def talks(folder):
        print("first")
        subprocess.run(["echo", "child"], check=True)
        os.write(2, b"price: \xe2\x82")
        wait_for(folder / "1")
        os.write(2, b"\xac\n")
        wait_for(folder / "2")
        print("€" * 3_000_000 + "flood")
        wait_for(folder / "3")
        print(lines, end="last")

    def retried(folder):
        attempt = os.environ["FAAS_ATTEMPT"]
        print("attempt", attempt)
        wait_for(folder / f"attempt {attempt}")
        raise ValueError

    folder = public_path
    future = client.submit(talks, folder)
    follower = Follower(faas, future)
    assert follower.until("price: ") == "first\nchild\nprice: "
    (folder / "1").touch()
    assert follower.until("\n") == "€\n"
    (folder / "2").touch()
    flood = follower.until("flood\n")
    assert "bytes left out" in flood and "\ufffd" not in flood
    (folder / "3").touch()
    result(future)
    assert follower.until("last") == lines + "last"
    assert Follower(faas, future).until("last").startswith("first\n")
    assert Follower(faas, client.submit(print, "short")).until("\n") == "short\n"
    assert faas.get(follower.path + "?offset=-1").status_code == 422
    assert faas.get("/output/" + "0" * 32).status_code == 404

    future = client.function(retried, retries=1).submit(folder)
    follower = Follower(faas, future)
    for attempt in ["attempt 1", "attempt 2"]:
        assert follower.until("\n") == attempt + "\n"
        (folder / attempt).touch()
    assert type(future.exception(WAIT_SECONDS_MAX)) is ValueError


@pytest.mark.by_hand
def test_wide_and_deep_nesting_stays_within_the_limits(client):
    assert sum(fibonacci(client).map([2] * 1500)) == 1500

    @client.function(timeout=600)
    def endless():
        return endless.submit().result()

    with pytest.raises(RecursionError, match="depth of 200"):
        endless.submit().result()


@pytest.mark.by_hand
def test_a_worker_full_of_waiting_tasks_fails_one(client):
    never = client.function(abs, queue="nowhere")
    parent = client.function(lambda: never.submit(1).result(), timeout=600)
    with pytest.raises(RuntimeError, match="256 waiting tasks"):
        next(concurrent.futures.as_completed([parent.submit() for _ in range(257)])).result()
