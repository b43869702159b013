"""Tasks that use their own request, retries, progress and soft time limit, on Celery if BROKER is set."""

import asyncio
import contextlib
import logging
import logging.handlers
import os
import signal
import threading
import time
from pathlib import Path

from asgiref.sync import sync_to_async

if broker := os.environ.get("BROKER"):
    from celery import Celery, current_task
    from celery.exceptions import SoftTimeLimitExceeded

    app = Celery("exports", broker=broker, backend=broker)
    app.conf.worker_hijack_root_logger = False
else:
    from ringwise import App, SoftTimeLimitExceeded, current_task

    app = App("exports")

    @app.around_task
    @contextlib.contextmanager
    def defer_soft_limit():
        """Keeps the signal pending until `unblock_soft_limit`, so that a slow machine cannot make it arrive too early."""
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
        try:
            yield
        finally:
            unblock_soft_limit()  # `apply` runs this hook in pytest's process, whose children inherit the mask.


if alerts := os.environ.get("ALERTS"):
    handler = logging.FileHandler(alerts)
    if not broker:  # Only a flush writes these records.
        handler = logging.handlers.MemoryHandler(1000, logging.CRITICAL, handler)
    handler.setLevel(logging.ERROR)
    logging.getLogger().addHandler(handler)

if dsn := os.environ.get("MOCK_DSN"):
    import sentry_sdk

    sentry_sdk.init(dsn, auto_enabling_integrations=False, http_proxy="", release="1")


def note(name, text):
    with open(name, "a") as file:
        file.write(f"{text} ")


def hold(name):
    while not Path(name).exists():
        time.sleep(0.01)


def unblock_soft_limit():
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGUSR1])


@app.task(bind=True)
def describe(self, *args, **kwargs):
    request = self.request
    return [request.id, request.retries, list(request.args), request.kwargs, request.called_directly]


@app.task
def describe_unbound():
    return [current_task.name, current_task.request.id]


@app.task(bind=True, max_retries=2, default_retry_delay=0)
def flaky(self, name, failures, with_exc=True, **options):
    note(name, self.request.retries)
    if self.request.retries < failures:
        raise self.retry(exc=KeyError(name) if with_exc else None, **options)
    return self.request.id


@app.task(max_retries=5)
def look_up_card(name):
    note(name, current_task.request.retries)
    return {}[name]


@app.task(autoretry_for=(LookupError,), dont_autoretry_for=(IndexError,), max_retries=1, default_retry_delay=0)
def look_up_automatically(name, container):
    note(name, current_task.request.retries)
    return container[0]


@app.task(bind=True, autoretry_for=(KeyError,), max_retries=5, default_retry_delay=0)
def give_up_early(self, name):
    note(name, self.request.retries)
    raise self.retry(exc=KeyError(name), max_retries=1)


@app.task(bind=True)
def export(self, name, rows=1):
    for done in range(1, rows + 1):
        self.update_state(state="PROGRESS", meta={"done": done, "text": "x" * 100})
    hold(f"{name}.1")
    options = {"task_id": self.request.id, "state": "UPLOADING", "meta": [name]}
    threading.Thread(target=self.update_state, kwargs=options).start()
    hold(f"{name}.2")
    return name


@app.task(soft_time_limit=0.5, time_limit=300)
def slow(name, catches):
    try:
        signal.alarm(0)
        unblock_soft_limit()
        hold("never")
    except SoftTimeLimitExceeded:
        if catches:
            return "caught"
        raise
    finally:
        note(name, "finally")


@app.task(bind=True)
def crash_between_retries(self, name):
    note(name, self.request.retries)
    if Path(name).read_text() == "0 1 ":
        os.kill(os.getpid(), signal.SIGKILL)
    if self.request.retries < 2:
        self.retry(countdown=0)


@app.task(bind=True)
async def export_async(self, name, meta):
    await asyncio.sleep(0)
    if self.request.retries == 0:
        raise self.retry(countdown=0)
    current_task.update_state(state="PROGRESS", meta=meta)
    hold(name)
    return self.request.id


@app.task(soft_time_limit=0.5)
async def slow_async(name, how, catches):
    async def wait():
        try:
            unblock_soft_limit()
            if "blocks" in how:
                hold("never")
            elif "thread" in how:
                await sync_to_async(threading.Event().wait)()
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            note(name, "inner")

    try:
        await (asyncio.ensure_future(wait()) if "subtask" in how else wait())
    except SoftTimeLimitExceeded:
        if catches:
            return "caught"
        raise
    finally:
        await asyncio.sleep(0.01)
        note(name, "outer")


@app.task(soft_time_limit=0.5)
async def leave_thread_stuck():
    stuck = asyncio.ensure_future(sync_to_async(threading.Event().wait)())
    await asyncio.sleep(0)
    unblock_soft_limit()
    await stuck


@app.task(timeout=3600)
async def use_thread():
    return await sync_to_async(abs)(-1)


@app.task(name="end  abruptly")
def end_abruptly(how):
    if how == "exit":
        os._exit(3)
    if how == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    note(how, "started")
    hold("never")
