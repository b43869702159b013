"""Huey with its priority queue, from which workers take jobs with BZPOPMIN."""

import sys

from huey import PriorityRedisHuey
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from frameworks import harness
from frameworks.harness import NUMBERS, SQUARES, URL, wait_for_hang, worker

WORKER = [sys.executable, "-m", "huey.bin.huey_consumer", "huey_jobs.huey"]

huey = PriorityRedisHuey("jobs", url=URL)


@huey.task()
@huey.lock_task("square")
def square(number):
    return number * number


@huey.task(retries=1, retry_delay=1)
def fail_once():
    harness.client.set("outcome", harness.fail_once())


@huey.task(priority=1)
def hang_once():
    return harness.hang_once()


def result(handle):
    return handle.get(blocking=True, timeout=WAIT_SECONDS_MAX)


def test_pipelines_schedules_and_retries():
    with worker(*WORKER):
        assert result(huey.enqueue(square.s(2).then(square))) == [4, 16]
        assert result(square.schedule((3,), delay=1)) == 9
        fail_once()
        until(lambda: harness.client.get("outcome") == b"retried")


def test_queued_jobs_survive_killed_worker():
    """Huey does not redeliver the job that was running."""
    handles = [square(number) for number in NUMBERS]
    hang_once()
    with worker(*WORKER):
        wait_for_hang()
    assert huey.pending_count() == len(NUMBERS)
    with worker(*WORKER):
        assert [result(handle) for handle in handles] == SQUARES
