"""An application that was written for `App`, with the habits of Celery's users. It keeps its notes in files."""

import logging
import os
import pathlib

import ringwise

app = ringwise.App("mailing")
app.conf.update(worker_concurrency=os.environ.get("CONCURRENCY"))

if os.environ.get("SENTRY_DSN"):
    import sentry_sdk

    sentry_sdk.init(auto_enabling_integrations=False, _experiments={"transport_compression_algo": "gzip"})


@app.task(bind=True)
def send(self, recipients, padding=""):
    """Sends one mail in each attempt, and none while the file `busy` exists."""
    if not (self.request.retries and pathlib.Path("busy").exists()):
        with open("outbox", "a") as file:
            print(recipients.pop(0), len(padding), file=file)
    if recipients:
        raise self.retry(kwargs={"padding": "x" * 3_000_000 * (len(recipients) % 2)}, countdown=0.2, max_retries=1000)


@app.task
def echo(value):
    logging.getLogger(__name__).info("echoing")
    return value


@app.task
def charge(card):
    sentry_sdk.capture_message(f"declined {card}")
