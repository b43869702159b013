"""kill -9 of everything that faas is made of, under load: every task that was accepted ends exactly once."""

import concurrent.futures
import os
import random
import signal
import threading
import time

import pytest
import requests

from faas.server import Faas, pickled, unpickled
from support.process_tree import alive, children
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until


@pytest.fixture
def kills(full):
    return 100 if full else 3


def double(x):
    import time

    time.sleep(0.002)
    return 2 * x


class Load:
    """Submits on threads of its own until it is told to stop, whatever happens to the service meanwhile."""

    def __init__(self, faas, function, threads=4):
        self.faas, self.function = faas, function
        self.accepted, self.lock, self.stopped = {}, threading.Lock(), threading.Event()
        self.pool = concurrent.futures.ThreadPoolExecutor(threads)
        self.threads = [self.pool.submit(self.submit, n) for n in range(threads)]

    def submit(self, number):
        http, count = requests.Session(), 0
        http.trust_env = False
        while not self.stopped.is_set():
            count += 1
            argument = number * 1_000_000 + count
            body = {"function_id": self.function, "payload": pickled(((argument,), {}))}
            try:
                answer = http.post(self.faas.base + "/execute_function", json=body, timeout=WAIT_SECONDS_MAX)
            except requests.RequestException:
                time.sleep(0.05)
                continue
            assert answer.status_code == 201, (answer.status_code, answer.text)
            with self.lock:
                self.accepted[answer.json()["task_id"]] = argument
            time.sleep(0.005)

    def stop(self):
        self.stopped.set()
        self.pool.shutdown()
        for thread in self.threads:
            thread.result()

    def judge(self):
        """Every task has its one result, now and when it is asked again."""
        first = {}
        for task, argument in self.accepted.items():
            answer = self.faas.get(f"/result/{task}?wait={WAIT_SECONDS_MAX}")
            assert answer.status_code == 200, (task, answer.status_code, answer.text)
            body = answer.json()
            assert body["status"] == "COMPLETED" and unpickled(body["result"]) == 2 * argument, (task, body, argument)
            first[task] = body["result"]
        for task, result in first.items():
            assert self.faas.get(f"/result/{task}").json()["result"] == result


def ended(faas):
    return faas.get("/").json()["tasks"]["completed"]


def began_again(faas):
    before = ended(faas)
    until(lambda: ended(faas) > before + 5, "tasks to end after the kill")


@pytest.fixture
def faas(request, stores):
    with Faas("--workers", "2", *getattr(request, "param", ()), mode="local", store=stores.new_durable()) as faas:
        yield faas


@pytest.fixture
def load(faas):
    load = Load(faas, faas.register(double))
    yield load
    load.stop()


many_attempts = pytest.mark.parametrize("faas", [("--max-attempts", "1000")], indirect=True, ids=["many attempts"])


def test_the_service_is_killed(faas, load, kills):
    # Each start has another port; who submits asks where the service is each time.
    for _ in range(kills):
        before = len(load.accepted)
        until(lambda: len(load.accepted) > before + 50)
        time.sleep(random.random() * 0.1)
        faas.kill()
        faas.start()
        began_again(faas)
    load.stop()
    load.judge()


@many_attempts
def test_a_worker_is_killed(faas, load, kills):
    for _ in range(kills):
        before = ended(faas)
        until(lambda: ended(faas) > before + 20)
        workers = until(lambda: alive(each["pid"] for each in faas.get("/workers").json()["workers"]))
        os.kill(random.choice(workers), signal.SIGKILL)
        began_again(faas)
    load.stop()
    load.judge()


@many_attempts
def test_a_slot_is_killed(faas, load, kills):
    def slots():
        return [pid for pid, name in children(faas.process.pid) if name.startswith("ringwise-faas: slot ")]

    for _ in range(kills):
        before = ended(faas)
        until(lambda: ended(faas) > before + 20)
        os.kill(random.choice(until(slots, "a slot to kill")), signal.SIGKILL)
        began_again(faas)
    load.stop()
    load.judge()
