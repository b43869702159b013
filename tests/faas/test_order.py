"""The tasks of an application start in the order of their arrival, as they do on Celery."""

import shutil
import subprocess
import sys

import pytest
from support.installs import TESTS, python_with
from support.processes import Process, stop
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.pythons import environment

STORES = ["log", "redis"]


def run_client(folder, variables, code):
    command = [sys.executable, "-c", f"import steps\n{code}"]
    subprocess.run(command, cwd=folder, env=environment(**variables), check=True, timeout=WAIT_SECONDS_MAX)


def starts(folder, count):
    until(lambda: (folder / "starts").read_text().count("\n") >= count, f"{count} tasks to start")
    return [int(word) for word in (folder / "starts").read_text().split()]


def check_order(folder, variables, start_worker, restart):
    """The first tasks wait through a restart. The others arrive while the worker runs."""
    run_client(folder, variables, "steps.submit(range(100))")
    restart()
    worker = start_worker()
    until((folder / "starts").exists, "the first task to start")
    run_client(folder, variables, "steps.submit(range(100, 200))")
    assert starts(folder, 200) == list(range(200))
    stop(worker)


@pytest.mark.parametrize(("mode", "cpus"), [("--push", 2), ("--pull", 8)])
def test_tasks_of_one_client_start_in_order(stores, tmp_path, mode, cpus):
    site = AppSite(tmp_path, "steps", stores.new_durable(), RINGWISE_TEST_CPUS=str(cpus))
    assert site.service.get("/").json()["cores"] == cpus

    def restart():
        site.service.kill()
        site.service.start()

    check_order(tmp_path, site.variables, lambda: site.worker(mode), restart)


@pytest.mark.extended
def test_tasks_of_one_client_start_in_order_on_celery(tmp_path):
    shutil.copy(TESTS / "faas/apps/steps.py", tmp_path)
    [packages] = python_with(TESTS / "frameworks/requirements.txt").parents[1].glob("lib/*/site-packages")
    with Redis(appendonly="yes", appendfsync="always") as redis:
        variables = {"BROKER": "redis://{}:{}".format(*redis.resp), "PYTHONPATH": str(packages)}
        command = [sys.executable, "-m", "celery", "--app", "steps", "worker", "-c", 1, "--without-mingle"]
        env = environment(**variables)
        check_order(
            tmp_path, variables, lambda: Process(command, cwd=tmp_path, env=env), lambda: (redis.kill(), redis.start())
        )


def test_a_cancelled_task_gives_its_place_to_the_next_oldest(stores, tmp_path):
    site = AppSite(tmp_path, "steps", stores.new_durable())
    code = "first = steps.create.delay(9); steps.update.delay(0); steps.create.delay(1); first.cancel()"
    run_client(tmp_path, site.variables, code)
    site.worker()
    assert starts(tmp_path, 2) == [0, 1]


FORK = """
import os
steps.create.delay(0)
if os.fork() == 0:
    steps.create.delay(1)
    os._exit(0)
os.wait()
steps.create.delay(2)
"""


def test_a_forked_process_does_not_use_the_next_id_of_its_parent(tmp_path):
    site = AppSite(tmp_path, "steps", f"log:{tmp_path}/data")
    run_client(tmp_path, site.variables, FORK)
    assert site.service.get("/").json()["tasks"]["queued"] == 3
