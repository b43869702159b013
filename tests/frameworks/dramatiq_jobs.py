"""Dramatiq, with dht as its broker, result store and rate limiter.

Dramatiq's Lua script accesses keys that it does not declare in KEYS.
"""

import sys

import dramatiq
from dramatiq import rate_limits, results
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits.backends import RedisBackend as LimitBackend
from dramatiq.results.backends import RedisBackend as ResultBackend
from support.timeouts import WAIT_SECONDS_MAX

from frameworks import harness
from frameworks.harness import NUMBERS, SQUARES, URL, wait_for_hang, worker

WORKER = [sys.executable, "-m", "dramatiq", "dramatiq_jobs", "--processes", "1", "--threads", "4"]

# Detect dead workers quickly. By default, a worker counts as dead after a minute, and one request in a thousand looks
# for dead workers.
broker = RedisBroker(url=URL, heartbeat_timeout=5000, maintenance_chance=1_000_000)
broker.add_middleware(results.Results(backend=ResultBackend(url=URL), store_results=True))
dramatiq.set_broker(broker)

fail_once = dramatiq.actor(harness.fail_once, min_backoff=100, max_backoff=1000)
hang_once = dramatiq.actor(harness.hang_once)


@dramatiq.actor
def square(number):
    return number * number


def result(message):
    # The result backend blocks in BRPOPLPUSH, and each call must end before redis-py's socket timeout of 5 seconds.
    for _ in range(WAIT_SECONDS_MAX):
        try:
            return message.get_result(block=True, timeout=1000)
        except results.ResultTimeout:
            continue
    raise AssertionError(f"{message} has no result")


def test_pipelines_delays_and_retries():
    with worker(*WORKER):
        assert [result(message) for message in [square.send(number) for number in NUMBERS]] == SQUARES
        assert result((square.message(2) | square.message()).run(delay=500)) == 16
        assert result(fail_once.send()) == "retried"


def test_job_of_killed_worker_is_redelivered():
    with worker(*WORKER):
        message = hang_once.send()
        wait_for_hang()
    with worker(*WORKER):
        assert result(message) == "recovered"


def test_rate_limiter_admits_one_holder():
    mutex = rate_limits.ConcurrentRateLimiter(LimitBackend(url=URL), "mutex", limit=1)
    with mutex.acquire(), mutex.acquire(raise_on_failure=False) as is_acquired:
        assert not is_acquired
    with mutex.acquire() as is_acquired:
        assert is_acquired
