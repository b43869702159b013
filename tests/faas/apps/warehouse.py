"""The application of test_safe_defaults.py. APP_NAME chooses its name, and the file `hold-start` delays its slots."""

import os
import time
from pathlib import Path

import ringwise

app = ringwise.App(os.environ.get("APP_NAME", "warehouse"))


def hold(name):
    with Path("notes").open("a") as file:
        print(name, file=file)
    while Path(f"hold-{name}").exists():
        time.sleep(0.01)


sync = app.task(hold, name="sync", concurrency=1)
notify = app.task(hold, name="notify", rate_limit="1/h")
app.on_process_start(lambda: hold("start"))
