"""The application mode: `ringwise.App` and `faas worker --app`."""

import concurrent.futures
import os
import runpy
import socket
import struct
import subprocess
import sys
import types
import uuid
from unittest import mock

import cloudpickle
import pytest
import ringwise
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import TOKEN, UMASK, AppSite
from faas.pythons import environment, installed
from faas.server import Faas, pickled

STORES = ["log", "redis"]
REGISTRATION = {"app": "inventory", "name": "inventory.echo"}


def imported(site):
    with mock.patch.dict(os.environ, site.variables):
        return types.SimpleNamespace(**runpy.run_path(site.folder / "inventory.py", run_name="inventory"))


@pytest.fixture(scope="module")
def site(stores, tmp_path_factory):
    site = AppSite(tmp_path_factory.mktemp("app"), "inventory", stores.new_durable())
    site.first_worker = site.worker(STAGE="worker")
    return site


@pytest.fixture(scope="module")
def tasks(site):
    return imported(site)


@pytest.fixture
def own_site(tmp_path):
    return AppSite(tmp_path, "inventory", f"log:{tmp_path}/data")


def call(task, *args):
    return task.delay(*args).get(WAIT_SECONDS_MAX)


def test_a_task_writes_to_the_database_that_the_environment_names(tasks):
    tasks.database.execute("create table orders (cents)")
    call(tasks.place, 250)
    assert tasks.database.execute("select * from orders").fetchall() == [(250,)]


def test_a_task_has_the_environment_directory_umask_and_log_of_its_worker(site, tasks):
    assert call(tasks.evaluate, "os.environ['STAGE'], os.getuid(), print('hello')") == ("worker", os.getuid(), None)
    assert "hello\n" in site.first_worker.logged()
    call(tasks.append, "file")
    assert (site.folder / "file").stat().st_mode & 0o777 == 0o666 & ~UMASK


def test_a_process_lasts_until_it_crashes_and_its_replacement_has_the_same_code(site, tasks):
    module = site.folder / "inventory.py"
    module.rename(site.folder / "moved")
    with pytest.raises(RuntimeError, match="exit status 3"):
        call(tasks.evaluate, "os._exit(3)")
    started = ["process", "enter", "exit"]  # The hooks for the crashed task also run within the contexts.
    assert call(tasks.evaluate, "events[:]") == [*started, "enter"]
    (site.folder / "moved").rename(module)
    assert call(tasks.evaluate, "events[:]") == [*started, "enter", "exit", "enter"]
    assert [call(tasks.count_calls_in_loop) for _ in range(2)] == [1, 2]


def test_a_submission_stores_neither_variables_nor_source(own_site):
    tasks = imported(own_site)
    own_site.worker()
    assert call(tasks.look_up, "word7") == 7
    stored = b"".join(path.read_bytes() for path in (own_site.folder / "data").rglob("*") if path.is_file())
    assert b"word7" in stored and b"inventory.look_up" in stored
    assert not [text for text in ("word8", tasks.PASSWORD, "TABLE", TOKEN) if text.encode() in stored]


def test_exceptions_are_retried_by_type(tasks):
    retried = tasks.fail_once.delay(ConnectionError())
    assert retried.get(WAIT_SECONDS_MAX) == retried.id
    with pytest.raises(KeyError) as raised:
        call(tasks.fail_once, KeyError())
    assert "raise error" in str(raised.value.__cause__)


def test_values_may_be_large_but_must_be_picklable(tasks):
    large = os.urandom(1_500_000)
    assert call(tasks.echo, large) == large
    for value in (lambda: 1, tasks.echo, tasks.echo.delay(1)):
        with pytest.raises(ringwise.PicklingError):
            tasks.echo.delay(value)
    with pytest.raises(RuntimeError, match="cannot be pickled"):
        call(tasks.evaluate, "lambda: 1")


def test_options_apply_to_one_call(site, tasks):
    later = tasks.echo.apply_async([1], countdown=3600)
    with pytest.raises(concurrent.futures.TimeoutError, match="is still QUEUED"):
        later.get(0)
    assert (later.state, later.cancel(), later.cancel(), later.ready()) == ("QUEUED", True, False, True)
    for task_id in [uuid.uuid4()] * 2:
        tasks.append.apply_async(["once"], task_id=task_id).get(WAIT_SECONDS_MAX)
    assert (site.folder / "once").read_text() == "x"
    with pytest.raises(TimeoutError, match="longer than its limit"):
        call(tasks.evaluate.options(timeout=0.05), "__import__('time').sleep(600)")
    with pytest.raises(ringwise.ServiceError, match="priority"):
        tasks.echo.apply_async([1], priority=99)
    with pytest.raises(TypeError, match="no option colour"):
        tasks.app.task(abs, colour=True)


def test_a_task_submits_a_task(tasks):
    assert tasks.app.result(call(tasks.evaluate, "echo.delay(5).id")).get(WAIT_SECONDS_MAX) == 5


FORKS = """
import concurrent.futures, os
from inventory import echo

echo.delay(0).get()
child = os.fork()
values = [(child, number) for number in range(20)]
with concurrent.futures.ThreadPoolExecutor(4) as threads:
    assert list(threads.map(lambda value: echo.delay(value).get(), values)) == values
assert child == 0 or os.waitpid(child, 0)[1] == 0
"""


def run_forks(site, python):
    env = environment(**site.variables)
    subprocess.run([python, "-c", FORKS], cwd=site.folder, env=env, check=True, timeout=WAIT_SECONDS_MAX)


def test_threads_and_forked_processes_share_an_app(site):
    run_forks(site, sys.executable)


@pytest.mark.extended
def test_every_python_runs_clients_and_workers(own_site):
    (own_site.folder / "cloudpickle").symlink_to(cloudpickle.__path__[0])
    for python in installed():
        worker = own_site.worker("--python", python)
        run_forks(own_site, python)
        stop(worker)


def test_a_task_waits_for_a_worker_with_its_application_name_and_queue(site, tasks):
    other = ringwise.App("other", site.service.base, TOKEN).task(abs, name="inventory.echo").delay(1)
    added, queued = tasks.app.task(abs, name="added").delay(-2), tasks.echo.apply_async([3], queue="mail")
    call(tasks.echo, 0)
    assert "of the application inventory takes added" in added.status()["missing"]
    assert "--label mail" in queued.status()["missing"]
    worker = site.worker("--label", "mail", RELEASE="2")
    assert [each.get(WAIT_SECONDS_MAX) for each in (added, queued)] == [2, 3]
    assert [each.status()["attempts"] for each in (added, queued, other)] == [1, 1, 0]
    stop(worker)


def post_from_task(requests):
    import ringwise

    service = ringwise.Client()._service
    return [ringwise.connection.Connection(service).ask("POST", *each)[0] for each in requests]


def test_sandboxed_tasks_and_applications_stay_apart(site, tasks):
    service = site.service
    body = {**service.post("/app/register_function", json=REGISTRATION).json(), "payload": pickled(((1,), {}))}
    requests = [
        ("/app/register_function", REGISTRATION),
        ("/app/execute_function", body),
        ("/app/execute_functions", {"tasks": [body]}),
        ("/execute_function", body),
        ("/execute_functions", {"tasks": [body]}),
        ("/register_function", {"name": "f", "payload": pickled(abs), "queue": "app inventory inventory.echo"}),
    ]
    sandboxed = service.execute(service.register(post_from_task), requests)
    assert [call(tasks.echo, number) for number in range(10)] == list(range(10))
    assert "only workers of applications" in service.get(f"/status/{sandboxed}").json()["missing"]
    unknown = tasks.app.task(abs, name="unknown").delay(1)
    worker = site.spawn_worker()
    assert service.result(sandboxed) == ("COMPLETED", [405, 405, 405, 404, 404, 422])
    stop(worker)
    assert unknown.status()["attempts"] == 0
    assert service.post("/app/execute_function", json=body).status_code == 201
    assert service.post("/app/execute_function", json={**body, "inputs": [sandboxed]}).status_code == 400
    with pytest.raises(ringwise.NotFoundError, match="does not belong"):
        tasks.app.result(sandboxed).get()


def test_clients_workers_and_services_need_tokens(own_site):
    with pytest.raises(ringwise.TokenError, match="RINGWISE_TOKEN"):
        ringwise.App("inventory", own_site.service.base).task(abs).delay(1)
    with Faas() as unprotected:
        with pytest.raises(ringwise.TokenError, match="--auth-file"):
            ringwise.App("inventory", unprotected.base, TOKEN).task(abs).delay(1)
        worker = own_site.worker(address=unprotected.keys["dispatch"])
        until(lambda: "must be started with --auth-file" in worker.logged(), "the refusal")


def test_a_worker_leaves_an_older_service(own_site):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        worker = own_site.worker(address=f"127.0.0.1:{listener.getsockname()[1]}")
        with listener.accept()[0] as connection:
            welcome = struct.pack("<BIQH", 3, 1000, 1, 5)  # An ACK frame that chooses protocol version 5.
            connection.sendall(b"RWFW\1\0\0\0" + struct.pack("<II", len(welcome), 6) + welcome)
            until(lambda: "the service is older than release 0.1.6" in worker.logged(), "the worker to leave")


def test_a_worker_refuses_the_application_of_an_older_package(own_site):
    (own_site.folder / "aged.py").write_text("import ringwise\nringwise.__version__ = '0.1.5'\n")
    worker = own_site.spawn_worker("--app", "aged")
    assert worker.wait(WAIT_SECONDS_MAX) != 0 and "is release 0.1.5: upgrade it" in worker.logged()


def test_a_misconfigured_worker_exits(own_site):
    for options, message in ((["absent"], "No module named"), (["inventory", "--hide", "x"], "--hide")):
        worker = own_site.spawn_worker("--app", *options)
        assert worker.wait(WAIT_SECONDS_MAX) != 0 and message in worker.logged()


def test_a_submission_without_a_response_names_the_id_for_repeating_it(own_site):
    impatient = ringwise.App("inventory", own_site.service.base, TOKEN, outage_timeout=2)
    append = impatient.task(imported(own_site).append.function)
    until(lambda: append.delay("first"), "the registration", ignoring=(ringwise.NoServiceError,))
    own_site.service.kill()
    with pytest.raises(ringwise.NoServiceError, match="may still run") as raised:
        append.delay("second")
    assert uuid.UUID(str(raised.value).split("task_id=")[1].strip("'"))


def test_a_submission_is_durable_or_raises(stores, tmp_path):
    site = AppSite(tmp_path, "inventory", stores.new_durable())
    append = imported(site).append
    accepted = [append.delay("starts") for _ in range(10)]
    site.service.kill()
    impatient = ringwise.App("inventory", site.service.base, TOKEN, outage_timeout=0.01)
    with pytest.raises(ringwise.NoServiceError):
        impatient.task(append.function).delay("starts")
    site.service.start()
    site.worker()
    for each in [*accepted, append.delay("starts")]:
        each.get(WAIT_SECONDS_MAX)
    assert (tmp_path / "starts").read_text() == "x" * 11


def test_a_reset_while_connecting_is_an_outage(site, tasks):
    """A service resets the connections in its listen queue when it dies."""
    impatient = ringwise.App("inventory", site.service.base, TOKEN, outage_timeout=0.01)
    reset = mock.patch("socket.create_connection", side_effect=ConnectionResetError)
    with reset, pytest.raises(ringwise.NoServiceError):
        impatient.task(tasks.echo.function).delay(1)


def test_a_stopping_worker_logs_a_result_that_it_cannot_deliver(own_site):
    worker = own_site.worker("--drain-timeout", "2s")
    gate = own_site.folder / "gate"
    os.mkfifo(gate)
    task = imported(own_site).evaluate.delay("open('gate').read()")
    with gate.open("w"):
        own_site.service.kill()
    stop(worker)
    assert f"task {task.id} has ended, but may run again" in worker.logged()


def test_a_forgotten_function_is_registered_again(tmp_path):
    site = AppSite(tmp_path, "inventory", "memory")
    echo = imported(site).echo
    echo.delay(1)
    site.service.kill()
    site.service.start()
    assert echo.delay(2).state == "QUEUED"
