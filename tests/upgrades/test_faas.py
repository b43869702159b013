"""Upgrades a service and its workers under load, and checks that every accepted task has its result."""

import os
import runpy
import subprocess
import time
from unittest import mock

import pytest
import ringwise
from faas.pythons import environment
from support.ports import free_ports
from support.processes import Process, ready, stop
from support.programs import PROGRAMS, ROOT
from support.redis_server import Redis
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
        ready(self.processes[name], "faas" if "serve" in self.words[name] else "worker")

    def check_ticks(self):
        """Checks that the periodic task still runs, and that no occurrence has run twice."""
        since_ms = time.time() * 1000
        until(lambda: sum(at_ms > since_ms for at_ms in self.numbers("ticks")) >= 4, "further occurrences")
        ticks = self.numbers("ticks")
        assert ticks == sorted(set(ticks))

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
    site.check_ticks()


def test_old_and_new_services_and_workers_on_one_store_run_each_occurrence_once(earlier, tmp_path):
    site, releases = Site(tmp_path), {"old": earlier, "new": PROGRAMS}
    with Redis() as redis:
        store = "--store=redis://{}:{}".format(*redis.resp)
        for service, dispatch in zip(releases, free_ports(2), strict=True):
            site.words[service] = ["serve", "--mode=push", "--port=0", store, "--dispatch-port", dispatch]
            site.restart(service, releases[service])
            for worker in releases:
                site.words[worker, service] = ["worker", 1, f"127.0.0.1:{dispatch}", "--app", "shop"]
        workers = [("new", "old"), ("old", "new"), ("new", "new"), ("old", "old")]
        # Each kind of worker runs alone, and then together with the next. In the end, all of them run.
        for previous, worker in zip([None, *workers], workers, strict=False):
            site.restart(worker, releases[worker[0]])
            site.check_ticks()
            if previous:
                stop(site.processes.pop(previous))
                site.check_ticks()
        for worker in workers[:-1]:
            site.restart(worker, releases[worker[0]])
        site.check_ticks()
