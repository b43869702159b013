"""Revoking and inspecting the tasks of an application, with Celery as the control."""

import uuid

import pytest
import ringwise
from support.redis_server import Redis
from support.waiting import until

from faas.app_site import TOKEN, AppSite
from faas.mailer_site import OnCelery, OnFaas
from faas.stores import Stores

STORES = ["log", "redis"]

# Celery's workers learn of a revocation later. They answer in order, so the reply to a ping shows that they have.
PRELUDE = """
def until(condition):
    while not condition():
        time.sleep(0.02)
def noted(name):
    return Path("notes").exists() and name in Path("notes").read_text().split()
def start(task, name, attempt=""):
    Path(f"hold-{name}{attempt}").touch()
    result = task.delay(name)
    until(lambda: noted(f"start-{name}{attempt}"))
    return result
def sync():
    until(lambda: app.control.ping(timeout=1))
"""


@pytest.fixture(params=["log", "redis", "celery"])
def site(request, tmp_path):
    if request.param == "celery":
        with Redis() as redis:
            yield OnCelery(tmp_path, redis)
    else:
        with Stores(request.param) as stores:
            yield OnFaas(tmp_path, stores.new())


def test_revoke_drops_waiting_tasks_and_lets_a_running_one_finish(site):
    site.worker()
    site.run(f"""{PRELUDE}
running = start(send, "running")
waiting, delayed = note.delay("waiting"), note.apply_async(["delayed"], countdown=0.5)
running.revoke()
app.control.revoke([waiting.id, delayed.id, "{uuid.uuid4()}"])
sync()
Path("hold-running").unlink()
assert running.get() is None
until(lambda: waiting.ready() and delayed.ready())
assert waiting.state == delayed.state == "REVOKED" and running.state == "SUCCESS"

retrying = start(send_twice, "retrying", 0)
retrying.revoke()
sync()
Path("hold-retrying0").unlink()
until(lambda: retrying.state == "REVOKED")

killed = start(send, "killed")
killed.revoke(terminate=True, signal="SIGKILL")
note.delay("last").get()
""")
    expected = ["start-running", "end-running", "start-retrying0", "end-retrying0", "start-killed", "last"]
    assert site.notes() == expected


def test_a_task_can_be_revoked_before_its_submission(site):
    site.worker()
    site.run(f"""{PRELUDE}
ids = "{uuid.uuid4()}", "{uuid.uuid4()}"
sync()
app.control.revoke(ids[0])
app.control.revoke(ids[1], terminate=True)
sync()
results = [note.apply_async(["revoked"], task_id=each) for each in ids]
until(lambda: all(result.state == "REVOKED" for result in results))
note.delay("last").get()
""")
    assert site.notes() == ["last"]


def test_inspection_shows_the_tasks_of_each_worker(site):
    site.run("""
assert app.control.inspect().active() is None and app.control.ping() == []
note.delay("purged"), note.delay("purged")
assert app.control.purge() == 2
""")
    site.worker()
    site.run(f"""{PRELUDE}
running = start(send, "running")
waiting, delayed = note.delay(name="waiting"), note.apply_async(["delayed"], countdown=600)
inspect = app.control.inspect()
def ask(question):
    while not (answer := question()) or not any(answer.values()):
        pass
    [(name, value)] = answer.items()
    return name, value

name, [active] = ask(inspect.active)
assert (active["id"], active["name"], active["hostname"]) == (running.id, "mailer.send", name)
assert (active["args"], active["kwargs"], active["delivery_info"]["routing_key"]) == (["running"], {{}}, "celery")
[reserved] = ask(inspect.reserved)[1]
assert (reserved["id"], reserved["kwargs"], reserved["time_start"]) == (waiting.id, {{"name": "waiting"}}, None)
[scheduled] = ask(inspect.scheduled)[1]
assert scheduled["request"]["id"] == delayed.id and scheduled["eta"].endswith("+00:00")
assert {{"mailer.note", "mailer.send"}} <= set(ask(inspect.registered)[1])
assert [queue["name"] for queue in ask(inspect.active_queues)[1]] == ["celery"]
assert ask(inspect.stats)[1]["pool"]["max-concurrency"] == 1
assert ask(app.control.inspect([name]).ping) == (name, {{"ok": "pong"}})
Path("hold-running").unlink()
waiting.get()
""")
    assert "purged" not in site.notes()


def test_a_revocation_outlives_the_service_and_the_worker(stores, tmp_path):
    site = OnFaas(tmp_path, stores.new_durable(), "--heartbeat-timeout", "10s")
    worker = site.worker()
    site.hold("first")
    [task] = site.service.get("/tasks").json()["tasks"]
    assert site.service.post("/revoke", json={"task_ids": [task["task_id"]]}).json() == {"cancelled": 0, "task_ids": []}
    unsubmitted = site.imported().app.AsyncResult(uuid.uuid4())
    unsubmitted.revoke()
    site.service.kill()
    worker.kill()
    site.service.start()
    site.worker()
    result = site.imported().app.result(task["task_id"])
    site.imported().note.apply_async(["revoked"], task_id=unsubmitted.id)
    until(lambda: result.ready() and unsubmitted.ready(), "the tasks to be cancelled")
    assert (
        result.state == "REVOKED"
        and result.status()["error"] == "the task was revoked"
        and site.notes() == ["start-first"]
    )


def test_control_is_confined_to_its_application_and_names_replacements(tmp_path):
    site = AppSite(tmp_path, "reminders", "memory")
    site.worker()
    tasks = site.imported()
    until(tasks.app.control.ping, "the worker to connect")
    [names] = tasks.app.control.inspect().registered().values()
    assert set(tasks.NAMES) <= set(names)
    waiting = tasks.hang.apply_async(queue="absent")
    other = ringwise.App("my", site.service.base, TOKEN).control
    assert other.ping() == [] and other.purge() == 0 and not waiting.ready()
    with pytest.raises(AttributeError, match="SIGTERM"):
        other.shutdown()
    with pytest.raises(ValueError, match="celery@localhost"):
        other.inspect(["celery@localhost"])
    with pytest.raises(ValueError, match="SIGUSR1"):
        waiting.revoke(terminate=True, signal="SIGUSR1")


def test_an_id_cannot_be_reused_for_a_task_with_another_name(stores, tmp_path):
    site = OnFaas(tmp_path, stores.new_durable())
    site.worker()
    tasks, order = site.imported(), uuid.uuid4()
    for queue in ("celery", "celery", "mail"):
        tasks.note.apply_async(["charged"], task_id=order, queue=queue).get()
    same_name = ringwise.App("staging", site.service.base, TOKEN).task(abs, name="mailer.note")
    for other in (tasks.send, same_name):
        with pytest.raises(ringwise.ServiceError, match=f"{order} belongs to a task with another name"):
            other.apply_async(["refunded"], task_id=order)
    assert site.notes() == ["charged"]
