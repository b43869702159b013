"""An application that runs on Celery or in the application mode of faas, depending on the URL in TASKS_URL.

app_client.py submit COUNT   submits tasks one by one, and prints the time until it has read all results
app_client.py worker COUNT   runs a Celery worker with COUNT processes
"""

import os
import sys
from typing import Any

from task_client import WARM_UP_TASKS, WORKER_OPTIONS, square, timed

URL = os.environ["TASKS_URL"]

app: Any
if URL.startswith("http:"):
    from ringwise import App

    app = App("squares", URL)
else:
    from celery import Celery

    app = Celery("squares", broker=URL, backend=URL)

task = app.task(square)


def run(count: int) -> list[int]:
    return [result.get() for result in list(map(task.delay, range(count)))]


def main(mode: str, count: int) -> None:
    if mode == "worker":
        app.worker_main(["worker", "--concurrency", str(count), *WORKER_OPTIONS.split()])
        return
    run(WARM_UP_TASKS)
    input("ready\n")
    print(timed(run, count, [*map(square, range(count))]), flush=True)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
