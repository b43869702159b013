"""The Celery application of failover.py. As a script, it is the producer."""

import os
import queue
import sys
import time

from celery import Celery
from kombu.transport import redis
from kombu.utils.json import loads

JOB_SECONDS = 0.005


class ReliableChannel(redis.SentinelChannel):
    """Keeps a job in the list `fetched` until Celery has recorded it as unacknowledged. It supports only one worker."""

    has_restored = False

    def _brpop_start(self, timeout=None):
        # Celery creates a new channel after a connection error.
        while not self.has_restored:
            self.has_restored = not self.client.lmove("fetched", "celery", "LEFT", "RIGHT")
        self._in_poll = self.client.connection
        self._in_poll.send_command("BLMOVE", "celery", "fetched", "RIGHT", "LEFT", 1)

    def _brpop_read(self, **options):
        self._in_poll = None
        job = self.client.parse_response(self.client.connection, "BLMOVE", **options)
        if job is None:
            raise queue.Empty
        self.connection._deliver(loads(job), "celery")
        self.client.lrem("fetched", 1, job)


if "RELIABLE_FETCH" in os.environ:
    redis.SentinelTransport.Channel = ReliableChannel

# If the server dies during an acknowledgement, kombu 5.7.0 can crash the worker while it returns jobs through the
# closed connection. Without that step, the jobs return after the visibility timeout.
redis.QoS.restore_at_shutdown = False

app = Celery("_celery_failover", broker=[f"sentinel://{each}" for each in os.environ["SENTINELS"].split(",")])
# By default, a job that a worker had fetched before a failover may be delivered again only after an hour,
# and the worker looks for such jobs only every 100 seconds.
app.conf.broker_transport_options = {
    "master_name": "mymaster",
    "visibility_timeout": 3,
    "unacked_mutex_expire": 1,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
}
# By default, a submission fails after three retries within about half a second.
app.conf.task_publish_retry_policy = {"max_retries": None, "interval_start": 0.1, "interval_max": 0.2}


@app.task(name="record", ignore_result=True)
def record(number):
    time.sleep(JOB_SECONDS)
    with open(os.environ["FINISHED"], "a") as finished:
        finished.write(f"{number}\n")


if __name__ == "__main__":
    for line in sys.stdin:
        record.delay(int(line))
