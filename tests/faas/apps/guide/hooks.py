"""Base classes, hooks and signals."""

import os
import time

from celery import Task, signals
from celery.exceptions import Ignore
from celery.utils.log import get_task_logger

from .app import add, app, ended, fail, get, note, notes, notes_until, program, until

logger = get_task_logger(__name__)


class Recorded(Task):
    def before_start(self, task_id, args, kwargs):
        note(task_id, "before_start", args, kwargs)
        if args[0] == "refuse":
            raise PermissionError("refused")

    def on_success(self, retval, task_id, args, kwargs):
        note(task_id, "on_success", retval, args, kwargs)
        if retval == "break the hook":
            raise RuntimeError(retval)

    def on_retry(self, exc, task_id, args, kwargs, einfo):
        note(task_id, "on_retry", exc, self.request.retries)

    def on_failure(self, exc, task_id, args, kwargs, einfo):
        note(task_id, "on_failure", exc, einfo.type.__name__, einfo.type.__name__ in einfo.traceback)

    def after_return(self, status, retval, task_id, args, kwargs, einfo):
        note(task_id, "after_return", status, retval)


class Persistent(Task):
    autoretry_for = (ConnectionError,)
    max_retries = 1
    default_retry_delay = 0
    greeting = "hello"

    def __init__(self):
        self.connection = "opened"

    def __call__(self, *args, **kwargs):
        return [self.greeting, self.connection, super().__call__(*args, **kwargs)]


class Stamped(Task):
    def apply_async(self, args=None, kwargs=None, **options):
        return super().apply_async(args, {**(kwargs or {}), "stamp": "added"}, **options)


class Multiply(Task):
    name = "multiply"

    def run(self, x, y):
        return x * y, self.request.retries


multiply = app.register_task(Multiply())


@app.task(base=Recorded, bind=True)
def act(self, how):
    if how == "retry" and not self.request.retries:
        raise self.retry(exc=OSError("busy"), countdown=0)
    if how == "fail":
        raise KeyError(how)
    if how == "ignore":
        raise Ignore()
    return how


@app.task(base=Recorded, time_limit=1)
def overrun(order):
    time.sleep(600)


@app.task(base=Persistent, bind=True, greeting="hi")
def flaky(self):
    if not self.request.retries:
        raise ConnectionError()
    return self.request.retries


@app.task(base=Stamped)
def stamped(stamp=None):
    return stamp


@app.task(on_failure=lambda self, exc, task_id, *_: note(task_id, "option", self.name, exc))
def hook_as_option():
    raise KeyError("option")


@app.task(bind=True)
def trace(self):
    return self.request.trace


@app.task
def log():
    logger.info("the task has logged a line")
    return os.getpid()


@signals.task_prerun.connect
def on_prerun(task_id, task, args, kwargs, **_):
    note(task_id, "task_prerun", task.name, args, kwargs)


@signals.task_success.connect
def on_success(sender, result, **_):
    note(sender.request.id, "task_success", result)


@signals.task_retry.connect
def on_retry(request, reason, **_):
    note(request.id, "task_retry", reason.exc)


@signals.task_failure.connect
def on_failure(task_id, exception, args, **_):
    note(task_id, "task_failure", exception, args)


@signals.task_postrun.connect
def on_postrun(task_id, state, retval, **_):
    note(task_id, "task_postrun", state, retval if state in ("SUCCESS", "FAILURE") else None)


@signals.task_prerun.connect(sender=hook_as_option)
def on_prerun_of_one_task(task_id, **_):
    note(task_id, "only this task")
    raise RuntimeError("a broken receiver has no effect")


@signals.before_task_publish.connect
def before_publish(sender, headers, body, routing_key, **_):
    shown = {name: headers[name] for name in ("task", "argsrepr", "kwargsrepr", "retries")}
    note(f"published {headers['id']}", "before", sender, shown, body[:2], routing_key)
    if sender == trace.name:
        headers["trace"] = "abc"


@signals.after_task_publish.connect(sender=add.name)
def after_publish(headers, **_):
    note(f"published {headers['id']}", "after")


@signals.worker_process_init.connect
def on_process_init(**_):
    note(os.getpid(), "worker_process_init")


@signals.worker_process_shutdown.connect
def on_process_shutdown(pid, **_):
    note("worker", "worker_process_shutdown", pid == os.getpid())


def on_worker_signal(signal, **_):
    note("worker", signal.name)


for name in ("celeryd_init", "worker_init", "after_setup_logger", "worker_ready", "worker_shutdown"):
    getattr(signals, name).connect(on_worker_signal)


def history(result, state):
    return notes_until(result.id, "task_postrun", state)


@program
def hooks_of_a_success():
    return history(act.delay("succeed"), "SUCCESS")


@program
def hooks_of_a_failure():
    return history(act.delay("fail"), "FAILURE")


@program
def hooks_of_a_retry():
    return history(act.delay("retry"), "SUCCESS")


@program
def hooks_of_an_ignored_task():
    return history(act.delay("ignore"), "IGNORED")


@program
def before_start_fails_the_task():
    return history(act.delay("refuse"), "FAILURE")


@program
def broken_hook_keeps_the_result():
    result = act.delay("break the hook")
    return history(result, "SUCCESS"), get(result)


@program
def eager_hooks():
    return [[event[0] for event in notes(act.apply([how]).id)] for how in ("succeed", "fail")]


@program
def base_class_has_options_and_state():
    return get(flaky.delay()), isinstance(flaky, Persistent), flaky.max_retries


@program
def base_class_overrides_apply_async():
    return get(stamped.delay()), get(stamped.s().delay())


@program
def class_as_task():
    return get(multiply.delay(6, 7)), multiply(2, 3)


@program
def hook_as_option_and_signal_for_one_task():
    return history(hook_as_option.delay(), "FAILURE")


@program
def publishing():
    return [notes(f"published {ended(result).id}") for result in (add.delay(1, y=2), fail.delay())]


@program
def retry_is_published():
    return [event[2]["retries"] for event in notes(f"published {ended(act.delay('retry')).id}")]


@program
def receiver_adds_a_header():
    return get(trace.delay())


@program
def disconnect():
    seen = []

    def receiver(**_):
        seen.append("sent")

    for change in (signals.after_task_publish.connect, signals.after_task_publish.disconnect):
        change(receiver)
        add.delay(1, 2)
    return seen


@program
def process_signal():
    return notes(get(log.delay()))


@program
def worker_signals():
    until(lambda: ["worker_ready"] in notes("worker"))
    return [event for event in notes("worker") if event[0] != "worker_process_shutdown"]


@program
def hooks_after_the_time_limit():
    events = notes_until(overrun.delay("order 7").id, "task_postrun")
    # Celery sends `task_failure` twice.
    return sorted({event[0] for event in events}), next(event[2] for event in events if event[0] == "task_failure")
