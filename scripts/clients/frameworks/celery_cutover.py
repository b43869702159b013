"""Replaces a Redis 8 that serves Celery under load, by the procedure of docs/dht-replicaof.md.

    celery_cutover.py [--full]

RESP names the dht, and a relay stands for the host name that the clients use. The contents must be equal at the
cut-over, and every job must have its result in dht. --full submits 3,000 jobs in each phase instead of 100.
"""

import os
import shutil
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from _harness import client, wait_until, worker
from _ports import claim
from _redis_server import Redis
from _reference_servers import install
from _relay import Relay
from _replicaof import Address, catch_up, check_equal, follow
from _replicas import ask
from _server import address, run
from celery import Celery
from kombu.transport import redis as transport

JOBS_PER_PHASE = 3000 if "--full" in sys.argv else 100
# The producer keeps this many jobs unfinished, so that some are queued and some are running at the cut-over.
BACKLOG = 50
WORKER = [sys.executable, "-m", "celery", "--app", "celery_cutover", "worker", "-c", "2", "--without-mingle"]
if __name__ == "__main__":
    os.environ["BROKER"] = f"127.0.0.1:{claim()}"
URL = f"redis://{os.environ['BROKER']}"

# _celery_failover.py explains these settings, which Celery needs for any broker that closes its connections.
transport.QoS.restore_at_shutdown = False
app = Celery("celery_cutover", broker=URL, backend=f"{URL}/1")
app.conf.broker_transport_options = {
    "visibility_timeout": 3,
    "unacked_mutex_expire": 1,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
    # The pause can begin after a worker has popped a job and before it has recorded the job as unacknowledged. The job
    # is then lost unless the worker repeats that write. This option also makes redis-py retry on a closed connection.
    "retry_on_timeout": True,
}
# Redis may also stop while a result is being read or written.
app.conf.result_backend_always_retry = True


@app.task(name="square", acks_late=True)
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
        if len(jobs) > BACKLOG:
            wait_until(jobs[-BACKLOG].ready)


def test_no_job_is_lost_in_the_cut_over() -> None:
    dht, name, stop = address(os.environ["RESP"]), HostName(), threading.Event()
    jobs: list = []

    def run_phase() -> None:
        goal = len(jobs) + JOBS_PER_PHASE
        wait_until(lambda: len(jobs) >= goal or (producer.done() and producer.result()))

    program = install("redis-server", "8.8.0") if shutil.which("micromamba") else None
    with Redis(program, repl_diskless_sync_delay=0) as redis, ThreadPoolExecutor() as pool:
        name.target = redis.resp
        name.forward(address(os.environ["BROKER"]), redis.resp)
        with worker(*WORKER):
            producer = pool.submit(produce, jobs, stop)
            try:
                run_phase()
                follow(dht, redis.resp)
                run_phase()
                paused_at = time.monotonic()
                assert ask(redis.resp, "CLIENT", "PAUSE", 600_000, "WRITE") == b"OK"
                catch_up(dht, redis.resp)
                print(f"  dht caught up {(time.monotonic() - paused_at) * 1000:.0f} ms after the pause")
                # The lock of kombu lasts for a second, and must not expire in the middle of the comparison.
                wait_until(lambda: not client.exists("unacked_mutex"))
                check_equal(dht, redis.resp)
                print(f"  equal contents with {client.llen('celery')} queued and {client.hlen('unacked')} fetched jobs")
                assert ask(dht, "REPLICAOF", "NO", "ONE") == b"OK"
                name.target = dht
                redis.process.terminate()
                run_phase()
            finally:
                stop.set()
            producer.result()
            # New result objects read from dht, and not from the producer's cache.
            for number, job in enumerate(jobs):
                result = app.AsyncResult(job.id)
                wait_until(result.ready)
                assert result.result == number * number
    print(f"  all {len(jobs)} jobs of {redis.program} have their results in dht")


if __name__ == "__main__":
    run(sys.modules[__name__])
