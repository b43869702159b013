"""The application, and the helpers of the programs."""

import json
import os
import time
from pathlib import Path

from celery import Celery

WAIT_SECONDS = 60
TOPICS = [f"guide.{name}" for name in ("calling", "results", "retrying", "hooks", "canvas", "configuration", "refused")]
PROGRAMS = {}
EVENTS = Path("events")

app = Celery("guide", broker=os.environ["BROKER"], backend=os.environ["BROKER"], include=TOPICS)
app.config_from_object("guide.settings")
app.autodiscover_tasks(["guide"])


def program(function):
    PROGRAMS[f"{function.__module__.partition('.')[2]}.{function.__name__}"] = function
    return function


def get(result):
    return result.get(timeout=WAIT_SECONDS)


def raised(function, *args, **kwargs):
    """Returns the class of the exception that the call must raise."""
    try:
        value = function(*args, **kwargs)
    except Exception as error:  # noqa: BLE001
        return type(error).__name__
    raise AssertionError(f"the call has returned {value!r}")


def until(condition):
    deadline = time.monotonic() + WAIT_SECONDS
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError("the condition was never met")
        time.sleep(0.02)
    return value


def ended(result):
    until(result.ready)
    return result


def note(key, *event):
    """Records an event of any process."""
    with EVENTS.open("a") as file:
        file.write(json.dumps([key, *event], default=repr) + "\n")


def notes(key):
    events = map(json.loads, EVENTS.read_text().splitlines() if EVENTS.exists() else [])
    return [event[1:] for event in events if event[0] == key]


def notes_until(key, *last):
    """Returns the events of `key`, once one of them begins with `last`."""
    until(lambda: any(tuple(event[: len(last)]) == last for event in notes(key)))
    return notes(key)


@app.task
def add(x, y):
    return x + y


@app.task
def echo(*args, **kwargs):
    return args, kwargs


@app.task
def fail(*_):
    raise ValueError("no", 7)
