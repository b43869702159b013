#!/usr/bin/env python3
"""Celery, BullMQ and Sidekiq run jobs on three replicated nodes while the leader is killed.

    failover.py target/release/dht [--jobs 10000] [--kills 5] [--framework NAME]

Each framework has a producer and a worker, which find the leader through the addresses in $SENTINELS. The producer
submits a job for each number on its standard input, and repeats a submission that fails. A job appends its number to
the file $FINISHED, so the record of finished jobs does not depend on the server under test.

No job may be lost. Celery and the open-source Sidekiq take a job with BRPOP, so a job would be lost if the leader died
after the pop but before the reply. To prevent that, dht is started with --job-queues for their lists. With that option,
dht puts a popped job back if the worker may not have received it.
"""

import argparse
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import time
from typing import NamedTuple

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))

from dht.cluster.replicas import Cluster
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

INSTALLED = HERE.parents[2] / "target/frameworks"
PYTHON = INSTALLED / "python/bin/python3"
JOBS_PER_SECOND_MIN = 20
THREADS = "4"
CELERY = [PYTHON, "-m", "celery", "--app", "_celery_failover", "worker", "--concurrency", THREADS, "--without-mingle"]
BULLMQ = ["node", "_bullmq_failover.js"]
SIDEKIQ = ["sidekiq", "--require", "./_sidekiq_failover.rb", "--concurrency", THREADS]
RUBY = ["ruby", "-W0", "./_sidekiq_failover.rb"]


class Framework(NamedTuple):
    producer: list
    worker: list


FRAMEWORKS = {
    "celery": Framework([PYTHON, "_celery_failover.py"], CELERY),
    "bullmq": Framework([*BULLMQ, "produce"], [*BULLMQ, "work"]),
    "sidekiq": Framework(RUBY, SIDEKIQ),
}


@contextlib.contextmanager
def client(command, environment, log):
    """Runs a producer or a worker, and kills it with its children at the end."""
    with log.open("a") as output:
        streams = {"stdin": subprocess.PIPE, "stdout": output, "stderr": output}
        process = subprocess.Popen(command, cwd=HERE, env=environment, text=True, start_new_session=True, **streams)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def run_jobs(cluster, name, jobs, kills):
    finished = cluster.folder / f"{name}.txt"
    finished.touch()
    variables = {"SENTINELS": ",".join(map(cluster.endpoint, cluster.members)), "FINISHED": str(finished)}
    environment = {**os.environ, **variables, "NODE_PATH": str(INSTALLED / "node/node_modules")}
    framework = FRAMEWORKS[name]
    patience = WAIT_SECONDS_MAX + jobs / JOBS_PER_SECOND_MIN

    def count():
        return len(set(finished.read_text().split()))

    with (
        client(framework.producer, environment, cluster.log(f"{name}-producer")) as producer,
        client(framework.worker, environment, cluster.log(f"{name}-worker")),
    ):
        start = time.monotonic()
        # Each kill happens in the middle of its own batch, so that it always interrupts running jobs.
        for batch in range(kills):
            first, end = jobs * batch // kills, jobs * (batch + 1) // kills
            leader = cluster.settle()
            print(*range(first, end), sep="\n", file=producer.stdin, flush=True)
            until(lambda due=first + (end - first) // 4: count() >= due, f"jobs of {name} to finish", patience)
            cluster.kill(leader)
            cluster.leader()
            cluster.start(leader)
        producer.stdin.close()
        assert producer.wait(patience) == 0, f"the producer of {name} has failed"
        until(lambda: count() == jobs, f"jobs of {name} that are lost", patience)
        repeated = len(finished.read_text().split()) - jobs
        seconds = time.monotonic() - start
        print(f"  {name}: {jobs} jobs, {kills} kills, none lost, {repeated} repeated, {seconds:.0f} s", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dht")
    parser.add_argument("--jobs", type=int, default=100)
    parser.add_argument("--kills", type=int, default=1)
    parser.add_argument("--framework", choices=FRAMEWORKS, action="append", help="run only this framework")
    arguments = parser.parse_args()
    with Cluster(arguments.dht, "--job-queues", "celery*,queue:*") as cluster:
        cluster.form()
        for name in arguments.framework or FRAMEWORKS:
            run_jobs(cluster, name, arguments.jobs, arguments.kills)


if __name__ == "__main__":
    main()
