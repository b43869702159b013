"""A benchmark client that submits tasks to faas or Celery. Each task squares a number.

`run_jobs` in clients.py starts this client, and describes its input and output.

task_client.py URL batch COUNT    submits all tasks at once, and prints the time until the last result
task_client.py URL single COUNT   submits one task at a time, and prints the median time
task_client.py URL worker COUNT   runs a Celery worker with COUNT processes
"""

import statistics
import sys
import time
from collections.abc import Callable
from typing import Any

WARM_UP_TASKS = 20
# Celery's optimization guide recommends a large prefetch multiplier for many short tasks.
WORKER_OPTIONS = "--prefetch-multiplier 64 --without-mingle --without-gossip --without-heartbeat --loglevel ERROR"


def square(number: int) -> int:
    return number * number


def timed(function: Callable[..., Any], argument: object, expected: object) -> float:
    start = time.perf_counter()
    assert function(argument) == expected
    return time.perf_counter() - start


def main(url: str, mode: str, count: int) -> None:
    run: dict[str, Callable[[Any], object]]
    if url.startswith("http:"):
        from ringwise import Client

        client = Client(url)
        run = {
            "batch": lambda numbers: list(client.map(square, numbers)),
            "single": lambda number: client.submit(square, number).result(),
        }
    else:
        from celery import Celery

        app = Celery("tasks", broker=url, backend=url)
        task = app.task(square)
        if mode == "worker":
            app.worker_main(["worker", "--concurrency", str(count), *WORKER_OPTIONS.split()])
            return
        run = {
            # Celery's `group` is not used, because waiting for a group can add half a second and dominate a short
            # round.
            "batch": lambda numbers: [result.get() for result in list(map(task.delay, numbers))],
            "single": lambda number: task.delay(number).get(),
        }
    run["batch"](range(WARM_UP_TASKS))
    input("ready\n")
    if mode == "batch":
        seconds = timed(run[mode], range(count), [*map(square, range(count))])
    else:
        seconds = statistics.median(timed(run[mode], number, square(number)) for number in range(count))
    print(seconds, flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
