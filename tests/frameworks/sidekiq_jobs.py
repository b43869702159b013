"""Sidekiq, as packaged by Debian. The jobs are in sidekiq_jobs.rb."""

import os
import pathlib
import subprocess

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from frameworks.harness import NUMBERS, SQUARES, URL, client, wait_for_hang, worker

JOBS = str(pathlib.Path(__file__).resolve().with_suffix(".rb"))
WORKER = ["sidekiq", "--require", JOBS, "--concurrency"]

os.environ["REDIS_URL"] = URL


def ruby(code):
    return subprocess.check_output(["ruby", "-W0", "-r", JOBS, "-e", code], text=True, timeout=WAIT_SECONDS_MAX)


def wait_for_squares():
    until(lambda: client.llen("squares") >= len(SQUARES))
    assert sorted(map(int, client.lpop("squares", 2 * len(SQUARES)))) == SQUARES


def test_schedules_retries_and_statistics():
    with worker(*WORKER, "4"):
        ruby(f"FailOnce.perform_async; {list(NUMBERS)}.each {{ |number| Square.perform_in(number % 2, number) }}")
        wait_for_squares()
        until(lambda: client.get("fail_once:attempts") == b"2")
        until(lambda: client.get("stat:failed") == b"1")
        assert ruby("print Sidekiq::Stats.new.failed, ' ', Sidekiq::ProcessSet.new.count") == "1 1"


def test_queued_jobs_survive_killed_worker():
    """The open-source edition of Sidekiq does not redeliver the job that was running."""
    with worker(*WORKER, "1"):
        ruby(f"HangOnce.perform_async; Square.perform_bulk({[[number] for number in NUMBERS]})")
        wait_for_hang()
    assert client.llen("queue:default") == len(NUMBERS)
    with worker(*WORKER, "4"):
        wait_for_squares()
