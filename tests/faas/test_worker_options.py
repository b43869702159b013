"""The options `--queues` and `--max-tasks-per-child` of a worker, which behave as those of Celery."""

import collections
import os

from support.processes import stop
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.mailer_site import OnCelery, OnFaas
from faas.server import Faas

STORES = ["log", "redis"]
CALLS = """
note.delay("plain")
note.apply_async(["report"], queue="reports")
for number in range(7):
    note.apply_async([number], queue="mail")
"""


def check_queue_and_replacement(site):
    site.run(CALLS)
    site.worker("-Q", "mail", "--max-tasks-per-child", 3)
    site.wait_for(*"0123456")
    assert sorted(site.notes()) == list("0123456")
    assert list(collections.Counter(pid for _, pid in site.lines()).values()) == [3, 3, 1]
    site.worker("-Q", "reports,celery")
    site.wait_for("plain", "report")


def test_queue_and_replacement_on_faas(stores, tmp_path):
    check_queue_and_replacement(OnFaas(tmp_path, stores.new_durable()))


def test_queue_and_replacement_on_celery(tmp_path):
    with Redis() as redis:
        check_queue_and_replacement(OnCelery(tmp_path, redis))


def test_prefetched_tasks_run_once_and_count_towards_the_limit(tmp_path):
    site = OnFaas(tmp_path, "memory")
    site.run("for number in range(200): note.delay(number)")
    worker = site.worker("--max-tasks-per-child", 20)
    until(lambda: len(site.notes()) >= 200)
    stop(worker)
    assert sorted(map(int, site.notes())) == list(range(200))
    assert list(collections.Counter(pid for _, pid in site.lines()).values()) == [20] * 10


def test_a_sandboxed_process_is_replaced():
    with Faas(
        "--workers", 1, "--cores", min(os.sched_getaffinity(0)), "--worker-args=--max-tasks-per-child 2", mode="local"
    ) as faas:
        directory = faas.register(os.getcwd)  # Each process has its own directory, but all may have the same PID.
        assert list(collections.Counter(faas.call(directory) for _ in range(5)).values()) == [2, 2, 1]


def test_options_that_would_be_ignored_are_refused(tmp_path):
    site = OnFaas(tmp_path, "memory")
    for options, complaint in [
        (["-Q", "mail"], "--app"),
        (["--app", "mailer", "-Q", "mail", "--label", "reports"], "cannot be used with"),
        (["--max-tasks-per-child", 0], "invalid value"),
    ]:
        worker = site.spawn_worker(*options)
        assert worker.wait(WAIT_SECONDS_MAX) == 2
        assert complaint in worker.logged()
