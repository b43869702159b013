"""States and results."""

import json
import os
import uuid
from pathlib import Path

from celery import states
from celery.exceptions import Ignore, TimeoutError, WorkerLostError
from celery.result import AsyncResult

from .app import add, app, ended, fail, get, note, notes_until, program, raised, until


class Declined(Exception):
    pass


def wait_for(gate):
    note(gate, "started")
    until(Path(gate).exists)


@app.task
def untracked(gate):
    wait_for(gate)


@app.task(track_started=True)
def tracked(gate):
    wait_for(gate)


@app.task(bind=True)
def report(self, gate):
    self.update_state(state="PROGRESS", meta={"done": 3})
    wait_for(gate)


@app.task(bind=True)
def ignore(self):
    self.update_state(state="SKIPPED", meta={"why": "duplicate"})
    raise Ignore()


@app.task
def decline():
    raise Declined("card")


@app.task
def crash():
    os._exit(3)


def while_running(task, look):
    gate = f"gate-{task.__name__}"
    result = task.delay(gate)
    notes_until(gate, "started")
    try:
        return look(result)
    finally:
        Path(gate).touch()
        get(result)


@program
def success():
    result = ended(add.delay(1, 2))
    return result.state == "SUCCESS", result.status == states.SUCCESS, result.result == 3, result.info, result.traceback


@program
def failure():
    result = ended(fail.delay())
    return result.state, result.status != "SUCCESS", result.result.args, "in fail" in result.traceback


@program
def predicates():
    return [(each.ready(), each.successful(), each.failed()) for each in map(ended, [add.delay(1, 2), fail.delay()])]


@program
def state_as_text_and_key():
    state = ended(add.delay(1, 2)).state
    return json.dumps(state), f"{state}", state in states.READY_STATES, {"SUCCESS": "done"}[state], state.lower()


@program
def get_raises():
    return raised(get, fail.delay()), raised(get, decline.delay())


@program
def get_without_propagation():
    return repr(fail.delay().get(timeout=60, propagate=False))


@program
def get_times_out():
    result = add.apply_async((1, 2), countdown=3)
    try:
        return result.get(timeout=0.1)
    except TimeoutError:
        return result.state, result.result, result.ready()


@program
def found_by_id():
    task_id = ended(add.delay(1, 2)).id
    return [each(task_id).result for each in (AsyncResult, app.AsyncResult, add.AsyncResult)]


@program
def unknown_id():
    result = AsyncResult(str(uuid.uuid4()), app=app)
    return result.state, result.ready(), result.info


@program
def handle_as_text():
    result = add.delay(1, 2)
    return str(result) == result.id == result.task_id, result == AsyncResult(result.id), isinstance(result, AsyncResult)


@program
def running():
    return while_running(untracked, lambda result: result.state)


@program
def track_started():
    return while_running(tracked, lambda result: result.state)


@program
def progress():
    return while_running(report, lambda result: until(lambda: result.state == "PROGRESS") and result.info)


@program
def ignore_keeps_the_state():
    result = ignore.delay()
    notes_until(result.id, "task_postrun")
    until(lambda: result.state == "SKIPPED")
    return result.info, result.ready()


@program
def lost_process():
    try:
        return get(crash.delay())
    except WorkerLostError:
        return "lost"
