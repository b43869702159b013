"""RQ, with its forking worker and its scheduler."""

import datetime
import operator
import sys
import time

from rq import Queue, Retry
from rq.command import send_stop_job_command
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from frameworks.harness import (
    NUMBERS,
    SQUARES,
    URL,
    client,
    fail_once,
    hang_once,
    wait_for_hang,
    worker,
)

WORKER = [sys.executable, "-m", "rq.cli", "worker", "--url", URL]

queue = Queue(connection=client)


def result(job):
    until(lambda: job.is_finished)
    return job.return_value(refresh=True)


def test_dependencies_schedules_retries_and_commands():
    with worker(*WORKER, "--with-scheduler"):
        jobs = [queue.enqueue(operator.mul, number, number) for number in NUMBERS]
        dependent = queue.enqueue(operator.add, 1, 2, depends_on=jobs)
        assert dependent.latest_result(timeout=WAIT_SECONDS_MAX).return_value == 3
        assert [result(job) for job in jobs] == SQUARES
        assert result(queue.enqueue_in(datetime.timedelta(seconds=1), operator.neg, 1)) == -1
        assert result(queue.enqueue(fail_once, retry=Retry(max=1))) == "retried"
        endless = queue.enqueue(time.sleep, 3600)
        until(lambda: endless.is_started)
        send_stop_job_command(client, endless.id)
        until(lambda: endless.is_stopped)


def test_job_of_killed_worker_is_retried():
    with worker(*WORKER):
        job = queue.enqueue(hang_once, retry=Retry(max=1))
        wait_for_hang()
    # Workers run this cleanup themselves, but only when the job's heartbeat is more than a minute old.
    queue.started_job_registry.cleanup(time.time() + 3600)
    with worker(*WORKER):
        assert result(job) == "recovered"
