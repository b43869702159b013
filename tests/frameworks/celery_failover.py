"""The Celery application of test_failover.py. When run as a script, this file is the producer that submits the jobs."""

import os
import sys
import time

from celery import Celery
from kombu.transport import redis

JOB_SECONDS = 0.005

# If the server dies during an acknowledgement, kombu 5.7.0 tries to requeue the unacknowledged jobs over the closed
# connection, which can crash the worker. Disable that step. The jobs are still requeued after the visibility timeout.
redis.QoS.restore_at_shutdown = False

app = Celery("celery_failover", broker=[f"sentinel://{each}" for each in os.environ["SENTINELS"].split(",")])
# With the default options, a job that was fetched before a failover can wait an hour to be delivered again, and the
# worker looks for such jobs only every 100 seconds.
app.conf.broker_transport_options = {
    "master_name": "mymaster",
    "visibility_timeout": 3,
    "unacked_mutex_expire": 1,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
}
# Retry until the failover ends. By default, a submission fails after three retries within about half a second.
app.conf.task_publish_retry_policy = {"max_retries": None, "interval_start": 0.1, "interval_max": 0.2}


@app.task(name="record", ignore_result=True)
def record(number):
    time.sleep(JOB_SECONDS)
    with open(os.environ["FINISHED"], "a") as finished:
        finished.write(f"{number}\n")


if __name__ == "__main__":
    for line in sys.stdin:
        record.delay(int(line))
