"""Periodic tasks. Celery's documentation requires a single `celery beat`, because two would submit every task twice."""

import datetime
import json
import random
import signal
import time
import zoneinfo

import pytest
import ringwise
from support.clock import Clock
from support.ports import claim
from support.processes import Process, freeze, stop
from support.programs import FAAS
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.server import sum_of

STORES = ["log", "redis"]
INTERVAL_MS = 250
EVERY_INTERVAL = json.dumps([{"schedule": INTERVAL_MS / 1000}])
SEED = 120


def now_ms():
    return time.time_ns() // 1_000_000


def occurrences(after_ms, until_ms):
    return set(range(after_ms - after_ms % INTERVAL_MS + INTERVAL_MS, until_ms + 1, INTERVAL_MS))


class Site(AppSite):
    def __init__(self, folder, store, *options):
        super().__init__(folder, "clockwork", store, *options)
        (folder / "ticks").touch()

    def ticks(self):
        """Returns the scheduled time, the ID and the arguments of each run."""
        lines = (self.folder / "ticks").read_text().split("\n")[:-1]
        return [(int(task_id[-12:], 16), task_id, call) for task_id, *call in map(json.loads, lines)]

    def times(self):
        return [at_ms for at_ms, _, _ in self.ticks()]

    def wait_for_tick(self, after_ms):
        until(lambda: max(self.times(), default=0) > after_ms, "an occurrence to run")

    def wait_for_all(self, times):
        until(lambda: times <= set(self.times()), lambda: f"the occurrences {sorted(times - set(self.times()))}")

    def accepted(self):
        return sum_of(self.service, "faas_tasks_accepted_total")

    def drain(self):
        """Waits until a worker without schedules has run the queued tasks."""
        worker = self.worker(SCHEDULES="[]")
        # The task of a killed worker returns to the queue, and may change its state between two requests.
        states = ["RUNNING", "QUEUED", "RUNNING"]
        until(lambda: not any(self.service.get(f"/tasks?state={each}").json()["tasks"] for each in states), "no tasks")
        stop(worker)

    def check_once_each(self):
        """Checks that the occurrences have no gap, and that the service has accepted as many tasks."""
        self.drain()
        times = set(self.times())  # A task runs again if its worker is killed.
        assert times == occurrences(min(times) - 1, max(times))
        assert self.accepted() == len(times)


def test_workers_that_are_restarted_and_killed_submit_each_occurrence_once(stores, tmp_path):
    site, rng = Site(tmp_path, stores.new_durable(), "--max-attempts", 100), random.Random(SEED)
    began_ms = now_ms()
    workers = [site.worker(SCHEDULES=EVERY_INTERVAL)]
    up_ms = now_ms()
    workers += [site.worker(SCHEDULES=EVERY_INTERVAL) for _ in range(2)]
    for _ in range(6):
        # A slow worker may be the only one that has seen an occurrence, so it must submit that before it is killed.
        site.wait_for_all(occurrences(up_ms, now_ms()))
        time.sleep(rng.uniform(0, INTERVAL_MS / 1000))
        victims = {
            index: rng.choice([signal.SIGTERM, signal.SIGKILL]) for index in rng.sample(range(3), rng.randint(1, 2))
        }
        for index, number in victims.items():
            workers[index].send_signal(number)
        for index, number in victims.items():
            assert workers[index].wait(WAIT_SECONDS_MAX) == (0 if number == signal.SIGTERM else -number)
            workers[index] = site.worker(SCHEDULES=EVERY_INTERVAL)
    site.wait_for_all(occurrences(up_ms, now_ms()))
    for worker in workers:
        stop(worker)
    site.check_once_each()
    assert set(site.times()) <= occurrences(began_ms, now_ms())


def test_slow_worker_does_not_repeat_occurrences_whose_results_are_gone(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable(), "--result-ttl", "1s")
    # The workers register different functions, as during a deployment that changes an option.
    limited = json.dumps([{"schedule": INTERVAL_MS / 1000, "options": {"concurrency": 5}}])
    slow = site.worker(SCHEDULES=limited)
    site.wait_for_tick(0)
    quick = site.worker(SCHEDULES=EVERY_INTERVAL)
    freeze(slow)
    frozen_ms = now_ms()
    site.wait_for_tick(frozen_ms)
    task_id = max(site.ticks())[1]
    until(lambda: "status" not in site.service.get(f"/status/{task_id}").json(), "a result to expire")
    stop(quick)
    slow.send_signal(signal.SIGCONT)
    site.wait_for_tick(now_ms())
    stop(slow)
    site.check_once_each()


def test_occurrences_during_an_outage_are_submitted_afterwards(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable())
    worker = site.worker(SCHEDULES=EVERY_INTERVAL)
    site.wait_for_tick(0)
    site.service.kill()
    killed_ms = now_ms()
    until(lambda: len(occurrences(killed_ms, now_ms())) >= 3)
    missed = occurrences(killed_ms, now_ms())
    site.service.start()
    site.wait_for_all(missed)
    stop(worker)


def test_worker_submits_through_a_dispatcher_without_the_rest_interface(tmp_path):
    with Redis() as redis:
        store, port = "redis://{}:{}".format(*redis.resp), claim()
        site = Site(tmp_path, store)
        Process([FAAS, "dispatcher", "--mode", "push", "-p", port, "--store", store, "--auth-file", site.tokens])
        site.worker(address=f"127.0.0.1:{port}", SCHEDULES=EVERY_INTERVAL)
        site.wait_for_tick(0)


def test_stopping_worker_submits_what_is_due_and_a_new_worker_replays_nothing(tmp_path):
    site = Site(tmp_path, "memory")
    worker = site.worker(SCHEDULES=EVERY_INTERVAL)
    site.wait_for_tick(0)
    freeze(worker)
    frozen_ms = now_ms()
    until(lambda: len(occurrences(frozen_ms, now_ms())) >= 4)
    due = occurrences(frozen_ms, now_ms())
    worker.terminate()
    worker.send_signal(signal.SIGCONT)
    assert worker.wait(WAIT_SECONDS_MAX) == 0
    stopped_ms = now_ms()
    until(lambda: occurrences(stopped_ms, now_ms()))
    unattended = occurrences(stopped_ms, now_ms())
    site.worker(SCHEDULES=EVERY_INTERVAL)
    site.wait_for_tick(now_ms())
    site.wait_for_all(due)
    assert not unattended & set(site.times())


def test_worker_follows_a_clock_that_is_set_back(stores, tmp_path):
    site, clock = Site(tmp_path, stores.new_durable()), Clock(tmp_path, "+8h")
    worker = site.worker(SCHEDULES=EVERY_INTERVAL, **dict(word.split("=", 1) for word in clock.under[1:]))
    site.wait_for_tick(0)
    clock.set("+0")
    until(lambda: sum(at_ms <= now_ms() for at_ms in site.times()) >= 8, "occurrences at the corrected time")
    # The next step back repeats occurrences that have already run.
    clock.set("-1")
    site.wait_for_all(occurrences(now_ms(), now_ms() + INTERVAL_MS))
    stop(worker)
    site.drain()
    assert site.accepted() == len(site.times()) == len(set(site.times()))


def test_cron_expression_uses_utc_unless_it_names_a_time_zone(tmp_path):
    def hours_in(zone):
        hour = datetime.datetime.now(zoneinfo.ZoneInfo(zone)).hour
        return f"* * {hour},{(hour + 1) % 24} * * *"

    schedules = [
        {"name": "wrong", "schedule": hours_in("Asia/Tokyo"), "args": ["wrong"]},
        {"name": "utc", "schedule": hours_in("UTC"), "args": ["utc"], "kwargs": {"pages": 2}},
        {"name": "tokyo", "schedule": hours_in("Asia/Tokyo"), "timezone": "Asia/Tokyo", "task": "clockwork.tick"},
    ]
    site = Site(tmp_path, "memory")
    site.worker(SCHEDULES=json.dumps(schedules), TZ="Asia/Tokyo")
    until(lambda: len(site.ticks()) >= 4, "two occurrences of each schedule")
    assert {str(call) for _, _, call in site.ticks()} == {"[['utc'], {'pages': 2}]", "[[], {}]"}


def test_bad_schedule_fails_at_the_start_of_the_worker(tmp_path):
    site = Site(tmp_path, "memory")
    for entry, message in [
        ({"schedule": "0 24 * * *"}, '"24" is not a valid hour'),
        ({"schedule": "0 0 30 2 *"}, "matches no time"),
        ({"schedule": "@daily", "timezone": "Europe/Bonn"}, "no time zone"),
        ({"schedule": 0}, "an interval must be"),
        ({"schedule": 5, "task": "clockwork.tock"}, "the application does not have"),
        ({"schedule": 5, "options": {"priority": 99}}, "priority"),
    ]:
        worker = site.spawn_worker("--app", "clockwork", SCHEDULES=json.dumps([{"name": "nightly", **entry}]))
        assert worker.wait(WAIT_SECONDS_MAX) != 0
        assert message in worker.logged() and "nightly" in worker.logged()


def test_periodic_task_keeps_the_options_of_its_task_and_needs_a_name_of_its_own():
    app = ringwise.App("shop", timezone="Europe/Berlin")
    task = app.task(name="report", retries=2)(len)
    app.add_periodic_task(datetime.timedelta(minutes=1), task.options(priority=5), options={"queue": "slow"})
    entry = app.periodic_tasks["report"].describe(app)
    assert (entry["schedule"], entry["timezone"]) == (60, "Europe/Berlin")
    assert (entry["call"]["retries"], entry["call"]["priority"]) == (2, 5)
    assert json.loads(entry["registration"])["queue"] == "slow"
    with pytest.raises(ValueError, match="two periodic tasks"):
        app.add_periodic_task(30, task)
    with pytest.raises(TypeError, match="a schedule is a cron expression"):
        app.add_periodic_task(object(), task, name="other")
