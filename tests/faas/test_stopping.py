"""A service and its workers stop at the same time, or a signal reaches all processes of a worker.

The control is Celery's documented warm shutdown: after SIGTERM, a worker finishes its running tasks, which do not run
again. See "Stopping the worker" in its Workers Guide. The simulation `stopping.rs`
varies the order of the signals.
"""

import contextlib
import os
import signal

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


def signal_all(process):
    """Stops a process as systemd's default KillMode does."""
    for pid in [process.pid, *descendants(process.pid)]:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)


def begin_stop(worker):
    signal_all(worker)
    until(lambda: "tasks to finish before stopping: 1" in worker.logged())


def stop_both(service, worker):
    """The service is frozen meanwhile, so that the signals coincide even on a slow machine."""
    freeze(service)
    service.terminate()
    begin_stop(worker)
    service.send_signal(signal.SIGCONT)
    until(lambda: WAITING in service.logged())


def assert_exit(*processes):
    assert [process.wait(WAIT_SECONDS_MAX) for process in processes] == [0] * len(processes)


def test_no_task_runs_again_after_a_service_and_a_worker_have_stopped_together(stores, tmp_path):
    site = OnFaas(tmp_path, stores.new_durable())
    service, stopping = site.service.process, site.worker(*FOR_EVER)
    first = site.hold("a")
    site.worker()
    stop_both(service, stopping)
    second = site.hold("b")  # The service accepts this task, and gives it to the worker that keeps running.
    first.unlink()
    assert_exit(stopping, service)

    site.service.start()
    second.unlink()
    until(lambda: len(site.service.get("/tasks?state=COMPLETED").json()["tasks"]) == 2)
    assert site.notes() == ["start-a", "start-b", "end-a", "end-b"]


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
    begin_stop(worker)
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
