"""The application of test_app_mode.py, which the tests and their workers import."""

import asyncio
import contextlib
import os
import sqlite3
from pathlib import Path

from ringwise import App

app = App("inventory", outage_timeout=60)
TABLE = {f"word{number}": number for number in range(20_000)}
PASSWORD = "a secret of the module"
database = sqlite3.connect(os.environ.get("DATABASE_PATH", ":memory:"), isolation_level=None)
events = []
app.on_process_start(lambda: events.append("process"))


@app.around_task
@contextlib.contextmanager
def recorded():
    events.append("enter")
    yield
    events.append("exit")


@app.task
def place(cents):
    database.execute("insert into orders values (?)", (cents,))


@app.task
def look_up(word):
    return TABLE[word] if PASSWORD else None


@app.task
def echo(value):
    return value


@app.task
def evaluate(expression):
    return eval(expression)


@app.task
def append(name):
    with Path(name).open("a") as file:
        file.write("x")


@app.task(retry_on=OSError)
def fail_once(error):
    if os.environ["FAAS_ATTEMPT"] == "1":
        raise error
    return os.environ["FAAS_TASK_ID"]


@app.task
async def count_calls_in_loop():
    loop = asyncio.get_running_loop()
    loop.calls = getattr(loop, "calls", 0) + 1
    return loop.calls


if os.environ.get("RELEASE") == "2":
    app.task(abs, name="added")
