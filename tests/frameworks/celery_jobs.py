"""Celery, with dht as its broker and result store."""

import sys
import time

from celery import Celery, chord
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from frameworks import harness
from frameworks.harness import NUMBERS, SQUARES, URL, wait_for_hang, worker

WORKER = [sys.executable, "-m", "celery", "--app", "celery_jobs", "worker", "--concurrency", "2"]
VISIBILITY_SECONDS = 3

app = Celery("celery_jobs", broker=URL, backend=URL)
# Shorten the visibility timeout. By default, Celery waits an hour before it redelivers a dead worker's job.
app.conf.broker_transport_options = {"visibility_timeout": VISIBILITY_SECONDS, "unacked_mutex_expire": 1}


@app.task
def square(number):
    return number * number


@app.task
def total(numbers):
    return sum(numbers)


@app.task(autoretry_for=[RuntimeError], default_retry_delay=1)
def fail_once():
    return harness.fail_once()


@app.task(acks_late=True)
def hang_once():
    return harness.hang_once()


def test_chords_retries_and_remote_control():
    with worker(*WORKER):
        assert chord(square.s(number) for number in NUMBERS)(total.s()).get(WAIT_SECONDS_MAX) == sum(SQUARES)
        assert (square.s(2) | square.s()).apply_async(countdown=1, priority=5).get(WAIT_SECONDS_MAX) == 16
        assert fail_once.delay().get(WAIT_SECONDS_MAX) == "retried"
        until(lambda: app.control.ping(limit=1))


def test_job_of_killed_worker_is_redelivered():
    with worker(*WORKER):
        result = hang_once.delay()
        wait_for_hang()
    # A worker looks for overdue jobs when it starts, and rarely after that, so let the job become overdue first.
    time.sleep(VISIBILITY_SECONDS + 1)
    with worker(*WORKER):
        assert result.get(WAIT_SECONDS_MAX) == "recovered"
