"""Upgrades a service and its workers under load, and checks that every accepted task has its result."""

import os
import runpy
import subprocess
from unittest import mock

import pytest
import ringwise
from faas.pythons import environment
from support.ports import free_ports
from support.processes import Process, ready, stop
from support.programs import PROGRAMS, ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from upgrades.load import Load

TOKEN = "the-token-of-the-application"
APPLICATION = """
import time, ringwise

app = ringwise.App("shop")

def record(file, line):
    with open(file, "a") as lines:
        print(line, file=lines)

@app.task(bind=True)
def triple(self, number):
    if self.request.retries == 0:
        raise self.retry(countdown=0)
    time.sleep(0.05)
    record("runs", number)
    return 3 * number

@app.task(bind=True)
def tick(self):
    record("ticks", int(self.request.id[-12:], 16))

app.add_periodic_task(0.5, tick)
"""
INTERVAL_MS = 500
# Two workers run the application, so that one of them always submits its periodic task.
WORKERS = {"push": ["--push", "--app", "shop"], "pull": ["--pull", "--app", "shop"], "sandbox": []}


class Site:
    """A service and its workers, each of which can be restarted with another program."""

    def __init__(self, folder):
        self.folder, self.processes = folder, {}
        (folder / "shop.py").write_text(APPLICATION)
        (folder / "tokens").touch(0o600)
        (folder / "tokens").write_text(TOKEN)
        port, dispatch = free_ports(2)
        self.url = f"http://127.0.0.1:{port}"
        self.variables = {"RINGWISE_URL": self.url, "RINGWISE_TOKEN": TOKEN}
        self.words = {"service": ["serve", "--mode=push", "--data=data", "--port", port, "--dispatch-port", dispatch]}
        self.words |= {name: ["worker", 2, f"127.0.0.1:{dispatch}", *more] for name, more in WORKERS.items()}

    def restart(self, name, programs):
        if name in self.processes:
            stop(self.processes[name])
        command = [programs / "faas", *self.words[name], "--auth-file", "tokens"]
        client = str(ROOT / "systems/faas/client/src")
        env = environment(**self.variables, PYTHONPATH=client, PYTHONDONTWRITEBYTECODE="1")
        self.processes[name] = Process(command, cwd=self.folder, env=env, stdout=subprocess.PIPE, text=True)
        ready(self.processes[name], "faas" if name == "service" else "worker")

    def numbers(self, file):
        return sorted(map(int, (self.folder / file).read_text().split()))


@pytest.mark.parametrize("order", [["service", *WORKERS], [*WORKERS, "service"]], ids=["service", "workers"])
def test_no_task_is_lost_or_repeated_in_an_upgrade(earlier, order, tmp_path):
    site = Site(tmp_path)
    for name in site.words:
        site.restart(name, earlier)
    with mock.patch.dict(os.environ, site.variables), ringwise.Client(site.url) as client:
        triple = runpy.run_path(str(tmp_path / "shop.py"), run_name="shop")["triple"]
        with Load(lambda number: (triple.delay(number), client.submit(pow, number, 2))) as load:

            def await_results():
                of_application, sandboxed = load.await_submissions()
                return of_application.get(WAIT_SECONDS_MAX), sandboxed.result(WAIT_SECONDS_MAX)

            await_results()
            for name in order:
                site.restart(name, PROGRAMS)
                await_results()
        found = [(first.get(WAIT_SECONDS_MAX), second.result(WAIT_SECONDS_MAX)) for first, second in load.accepted]
    numbers = range(len(found))
    assert found == [(3 * number, number**2) for number in numbers]
    assert site.numbers("runs") == list(numbers)

    def has_each_tick_once():
        ticks = site.numbers("ticks")
        return ticks == list(range(ticks[0], ticks[-1] + 1, INTERVAL_MS))

    until(has_each_tick_once, lambda: f"each occurrence once, but found {site.numbers('ticks')}")
