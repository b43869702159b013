"""The application of test_order.py. Its tasks run on Celery if BROKER is set, and otherwise on faas."""

import os
import time
from pathlib import Path

if broker := os.environ.get("BROKER"):
    import celery

    app = celery.Celery("steps", broker=broker)
else:
    import ringwise

    app = ringwise.App("steps", outage_timeout=60)


def record(number):
    with Path("starts").open("a") as file:
        print(number, file=file)


@app.task(name="create")
def create(number):
    record(number)
    if number % 100 == 60:
        time.sleep(0.1)  # The worker returns the tasks that it has prefetched.


@app.task(name="update")
def update(number):
    record(number)
    time.sleep(0.003)


def submit(numbers):
    """Submits runs of `create`, which is short enough to be prefetched, between calls of `update`."""
    for number in numbers:
        (update if number % 100 in (15, 21, 22, 90) else create).delay(number)
