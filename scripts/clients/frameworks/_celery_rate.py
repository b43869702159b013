"""Prints the jobs per second of Celery, from submission to result. The argument is the number of jobs."""

import sys
import time

from _harness import WAIT_SECONDS_MAX, worker
from celery import group
from celery_jobs import WORKER, square


def run_jobs(count):
    assert len(group(square.s(number) for number in range(count))().get(WAIT_SECONDS_MAX)) == count


if __name__ == "__main__":
    count = int(sys.argv[1])
    with worker(*WORKER, "--without-mingle"):
        run_jobs(10)  # The worker's start-up is not measured.
        start = time.perf_counter()
        run_jobs(count)
        print(count / (time.perf_counter() - start))
