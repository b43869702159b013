"""An application whose tasks leave their traces in files. It runs on Celery if BROKER is set, and otherwise on faas."""

import multiprocessing
import os
import subprocess
import time
from pathlib import Path

if broker := os.environ.get("BROKER"):
    import celery

    app = celery.Celery("mailer", broker=broker, backend=broker)
else:
    import ringwise

    app = ringwise.App("mailer")


@app.task
def note(name):
    with Path("notes").open("a") as file:
        print(name, os.getpid(), file=file)


@app.task
def send(name):
    """Runs for as long as the file `hold-NAME` exists."""
    note(f"start-{name}")
    while Path(f"hold-{name}").exists():
        time.sleep(0.01)
    note(f"end-{name}")


@app.task(bind=True, max_retries=1)
def send_twice(self, name):
    send(f"{name}{self.request.retries}")
    raise self.retry(countdown=0)


@app.task
def terminate_children():
    forked = multiprocessing.get_context("fork").Process(target=time.sleep, args=[600])
    forked.start()
    forked.terminate()
    program = subprocess.Popen(["sleep", "600"])
    program.terminate()
    forked.join()
    note(f"{forked.exitcode},{program.wait()}")
