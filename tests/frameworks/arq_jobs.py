"""arq, which claims jobs with WATCH and MULTI."""

import asyncio
import sys

import arq
from arq.connections import RedisSettings
from support.timeouts import WAIT_SECONDS_MAX

from frameworks import harness
from frameworks.harness import NUMBERS, SQUARES, URL, wait_for_hang, worker

WORKER = [sys.executable, "-m", "arq", "arq_jobs.Settings"]


async def square(_context, number):
    return number * number


async def retry_once(context):
    if context["job_try"] == 1:
        raise arq.Retry(defer=0.5)
    return "retried"


async def hang_once(_context):
    return harness.hang_once()


class Settings:
    functions = (square, retry_once, hang_once)
    redis_settings = RedisSettings.from_dsn(URL)
    # If a worker dies, arq runs its job again `job_timeout` + 10 seconds after the job started. The default timeout of
    # 5 minutes would make the test wait too long.
    job_timeout = 10


async def check_jobs():
    pool = await arq.create_pool(Settings.redis_settings)
    with worker(*WORKER):
        jobs = [await pool.enqueue_job("square", number, _job_id=f"square-{number}") for number in NUMBERS]
        assert await pool.enqueue_job("square", 0, _job_id="square-0") is None
        assert [await job.result(WAIT_SECONDS_MAX) for job in jobs] == SQUARES
        retried = await pool.enqueue_job("retry_once", _defer_by=0.5)
        assert await retried.result(WAIT_SECONDS_MAX) == "retried"
    await pool.aclose()


async def check_killed_worker():
    pool = await arq.create_pool(Settings.redis_settings)
    with worker(*WORKER):
        job = await pool.enqueue_job("hang_once")
        wait_for_hang()
    with worker(*WORKER):
        assert await job.result(WAIT_SECONDS_MAX) == "recovered"
    await pool.aclose()


def test_unique_jobs_delays_and_retries():
    asyncio.run(check_jobs())


def test_job_of_killed_worker_runs_again():
    asyncio.run(check_killed_worker())
