"""An application that runs on Celery or in the application mode of faas, depending on the URL in TASKS_URL.

app_client.py submit COUNT   submits tasks one by one, and prints the time until it has read all results
app_client.py large COUNT    runs tasks with a result of 1 MB one after another, and prints the CPU time
app_client.py worker COUNT   runs a Celery worker with COUNT processes
"""

import os
import sys
import time
from typing import Any

from task_client import WARM_UP_TASKS, WORKER_OPTIONS, square, timed

URL = os.environ["TASKS_URL"]
LARGE_RESULT_BYTES = 1_000_000

app: Any
if URL.startswith("http:"):
    from ringwise import App

    app = App("squares", URL)
else:
    from celery import Celery

    app = Celery("squares", broker=URL, backend=URL)

task = app.task(square)


@app.task(name="render")  # type: ignore[untyped-decorator]
def render(number: int) -> str:
    return str(square(number)).ljust(LARGE_RESULT_BYTES)


def run_small(count: int) -> list[int]:
    return [result.get() for result in list(map(task.delay, range(count)))]


def run_large(count: int) -> list[int]:
    return [int(render.delay(number).get()[:20]) for number in range(count)]


def main(mode: str, count: int) -> None:
    if mode == "worker":
        app.worker_main(["worker", "--concurrency", str(count), *WORKER_OPTIONS.split()])
        return
    run = run_large if mode == "large" else run_small
    run(WARM_UP_TASKS)
    input("ready\n")
    start = time.process_time()
    seconds = timed(run, count, [*map(square, range(count))])
    print(time.process_time() - start if mode == "large" else seconds, flush=True)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
