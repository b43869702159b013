"""A service and its workers stop at the same time, or a signal reaches all processes of a worker.

The control is Celery's documented warm shutdown: after SIGTERM, a worker finishes its running tasks, which do not run
again. See "Stopping the worker" in its Workers Guide.
"""

import contextlib
import os
import signal
import time

import pytest
from support.process_tree import descendants
from support.processes import freeze
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.mailer_site import OnFaas
from faas.server import Faas

STORES = ["log", "redis"]
WAITING = "waiting for the tasks of the workers that are stopping too"
FOR_EVER = ["--drain-timeout", "10m"]  # A test fails if a process waits for this timeout.


@pytest.fixture
def own_site(tmp_path):
    return OnFaas(tmp_path, f"log:{tmp_path}/data")


def signal_all(*processes):
    """Stops each process as systemd's default KillMode does, a few milliseconds after the previous one."""
    for tree in [[process.pid, *descendants(process.pid)] for process in processes]:
        for pid in tree:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        time.sleep(0.005)


def restart_with(site, *options):
    site.service.kill()
    site.service.command += options
    return site.service.start().process


def assert_exit(*processes):
    assert [process.wait(WAIT_SECONDS_MAX) for process in processes] == [0] * len(processes)


@pytest.mark.parametrize("is_service_first", [True, False], ids=["service first", "worker first"])
def test_a_finished_task_does_not_run_again_after_everything_has_stopped(stores, tmp_path, is_service_first):
    site = OnFaas(tmp_path, stores.new_durable())
    service, worker = site.service.process, site.worker(*FOR_EVER)
    hold = site.hold("a")
    signal_all(*([service, worker] if is_service_first else [worker, service]))
    until(lambda: WAITING in service.logged())
    site.run("note.delay('meanwhile')")
    hold.unlink()
    assert_exit(worker, service)
    assert "may run again" not in worker.logged()

    site.service.start()
    assert site.service.get("/tasks?state=RUNNING").json()["tasks"] == []
    site.worker()
    site.wait_for("meanwhile")
    assert sorted(site.notes()) == ["end-a", "meanwhile", "start-a"]


def test_a_service_serves_the_other_workers_but_does_not_wait_for_them(stores, tmp_path):
    site = OnFaas(tmp_path, stores.new_durable())
    service, stopping = restart_with(site, *FOR_EVER), site.worker(*FOR_EVER)
    first = site.hold("a")
    site.worker()
    stopping.terminate()
    service.terminate()
    until(lambda: WAITING in service.logged())
    second = site.hold("b")
    first.unlink()
    assert_exit(stopping, service)

    site.service.start()
    second.unlink()
    site.wait_for("end-b")
    assert sorted(site.notes()) == ["end-a", "end-b", "start-a", "start-b"]


def test_the_wait_for_a_stopping_worker_has_a_timeout(own_site):
    restart_with(own_site, "--drain-timeout", "1s")
    worker = own_site.worker(*FOR_EVER)
    own_site.hold("a")
    worker.terminate()
    own_site.service.stop()
    assert worker.poll() is None


def test_a_result_that_a_connected_service_does_not_acknowledge_is_logged(own_site):
    worker = own_site.worker("--drain-timeout", "2s", "--log-level", "warn")
    hold = own_site.hold("a")
    freeze(own_site.service.process)
    hold.unlink()
    own_site.wait_for("end-a")
    worker.terminate()
    worker.wait(WAIT_SECONDS_MAX)
    assert "has ended, but may run again" in worker.logged()


def test_a_stopping_worker_ends_when_its_python_processes_are_killed(own_site):
    worker = own_site.worker(*FOR_EVER)
    own_site.hold("a")
    [(_, slot)] = own_site.lines()
    [zygote] = [pid for pid in descendants(worker.pid) if descendants(pid) == [int(slot)]]
    worker.terminate()
    own_site.service.process.terminate()
    until(lambda: WAITING in own_site.service.process.logged())
    os.kill(zygote, signal.SIGKILL)
    assert_exit(worker)


def test_a_task_can_terminate_its_own_children(own_site):
    own_site.worker()
    own_site.run("terminate_children.delay()")
    own_site.wait_for("-15,-15")


def test_a_sandboxed_task_finishes_when_all_processes_of_its_service_are_signalled(tmp_path):
    faas = Faas("--workers", 1, *FOR_EVER, mode="local", store=f"log:{tmp_path}").start()
    task = faas.execute(faas.register(exec), "import time; print('started', flush=True); time.sleep(1)")
    until(lambda: "started" in faas.get(f"/output/{task}").text)
    signal_all(faas.process)
    assert_exit(faas.process)
    with faas:
        assert faas.result(task) == ("COMPLETED", None)
        assert faas.get(f"/status/{task}").json()["attempts"] == 1
