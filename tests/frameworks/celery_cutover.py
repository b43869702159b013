"""Moves a busy Celery application from Redis 8 to dht, following the procedure in docs/dht/replicaof.md.

The clients connect through a relay at the address $BROKER, which simulates a host name that first points to the Redis
program $REDIS and then to dht. Both servers must have the same contents at the cut-over, and in the end dht must have
the result of every job. If $FULL is set, each phase has 3,000 jobs instead of 100.
"""

import functools
import os
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from celery import Celery
from dht.cluster.replicas import ask
from dht.replicaof import Address, catch_up, check_equal, follow
from support.ports import address
from support.processes import scope
from support.redis_server import Redis
from support.relay import Relay
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from frameworks.harness import worker

JOBS_PER_PHASE = 3000 if "FULL" in os.environ else 100
# The producer never stops, but it slows down to one job per interval while this many jobs are unfinished.
BACKLOG = 50
SLOW_INTERVAL_SECONDS = 0.02
WORKER = [sys.executable, "-m", "celery", "--app", "celery_cutover", "worker", "-c", "2", "--without-mingle"]
URL = f"redis://{os.environ['BROKER']}"

app = Celery("celery_cutover", broker=URL, backend=f"{URL}/1")
# Retry failed reads, because the test may stop Redis while the producer is reading a result.
app.conf.result_backend_always_retry = True


@app.task(name="square")
def square(number: int) -> int:
    return number * number


class HostName(Relay):
    """Sends new connections to `target`, and leaves existing connections alone."""

    target: Address

    def _serve(self, client: socket.socket, to: Address) -> None:
        super()._serve(client, self.target)


def produce(jobs: list, stop: threading.Event) -> None:
    while not stop.is_set():
        jobs.append(square.delay(len(jobs)))
        if len(jobs) > BACKLOG and not jobs[-BACKLOG].ready():
            time.sleep(SLOW_INTERVAL_SECONDS)


def promote(dht: Address, primary: Address) -> None:
    assert ask(primary, "CLIENT", "PAUSE", 600_000, "WRITE") == b"OK"
    catch_up(dht, primary)
    check_equal(dht, primary)
    assert ask(dht, "REPLICAOF", "NO", "ONE") == b"OK"


def test_no_job_is_lost_in_the_cut_over() -> None:
    dht, name, stop = address(os.environ["RESP"]), HostName(), threading.Event()
    jobs: list = []

    def has_result(number: int) -> bool:
        # A new result object reads from the server, and not from the producer's cache.
        result = app.AsyncResult(jobs[number].id)
        return result.ready() and result.result == number * number

    def run_phase() -> None:
        goal = len(jobs) + JOBS_PER_PHASE
        until(
            lambda: (len(jobs) > goal and has_result(goal)) or (producer.done() and producer.result()),
            "the jobs of a phase",
            WAIT_SECONDS_MAX + JOBS_PER_PHASE,
        )

    with scope(), Redis(os.environ["REDIS"], repl_diskless_sync_delay=0) as redis, ThreadPoolExecutor() as pool:
        name.target = redis.resp
        name.forward(address(os.environ["BROKER"]), redis.resp)
        producer = pool.submit(produce, jobs, stop)
        try:
            with worker(*WORKER) as process:
                run_phase()
                follow(dht, redis.resp)
                run_phase()
                process.terminate()
                process.wait(WAIT_SECONDS_MAX)
            promote(dht, redis.resp)
            name.target = dht
            redis.process.terminate()
            redis.process.wait(WAIT_SECONDS_MAX)
            with worker(*WORKER):
                run_phase()
                stop.set()
                producer.result()
                for number in range(len(jobs)):
                    until(functools.partial(has_result, number))
        finally:
            stop.set()
