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

from faas.clockwork_site import EVERY_INTERVAL, INTERVAL_MS, Site, now_ms

STORES = ["log", "redis"]
SEED = 120


def daily(name, at_ms):
    cron = time.strftime("%S %M %H * * *", time.gmtime(at_ms // 1000))
    return {"name": name, "schedule": cron, "args": [name]}


def test_workers_that_are_restarted_and_killed_submit_each_occurrence_once(stores, tmp_path):
    site, rng = Site(tmp_path, stores.new_durable(), "--max-attempts", 100), random.Random(SEED)
    workers = [site.worker(SCHEDULES=EVERY_INTERVAL) for _ in range(3)]
    for _ in range(3):
        site.wait_for_tick(now_ms())
        time.sleep(rng.uniform(0, INTERVAL_MS / 1000))
        victims = {
            index: rng.choice([signal.SIGTERM, signal.SIGKILL]) for index in rng.sample(range(3), rng.randint(1, 3))
        }
        for index, number in victims.items():
            workers[index].send_signal(number)
        for index, number in victims.items():
            assert workers[index].wait(WAIT_SECONDS_MAX) == (0 if number == signal.SIGTERM else -number)
            workers[index] = site.worker(SCHEDULES=EVERY_INTERVAL)
    site.wait_for_tick(now_ms())
    for worker in workers:
        stop(worker)
    site.check_once_each()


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


def test_only_an_existing_schedule_catches_up_after_an_outage_and_only_once(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable(), "--cores", "0-1")
    often = {"name": "often", "schedule": INTERVAL_MS / 1000, "args": ["often"]}
    worker = site.worker(SCHEDULES=json.dumps([often, {**often, "name": "removed", "args": ["removed"]}]))
    until(lambda: site.runs("often") and site.runs("removed"), "both schedules to run")
    stop(worker)
    site.service.kill()
    killed_ms = now_ms()
    until(lambda: now_ms() > killed_ms + 2000, "some occurrences to be missed")
    site.service.start()
    started_ms = now_ms()
    site.worker(SCHEDULES=json.dumps([often, daily("new", killed_ms + 1000)]))
    site.wait_for_tick(now_ms() + INTERVAL_MS)
    assert len([at_ms for at_ms in site.runs("often") if killed_ms < at_ms <= started_ms]) <= 1
    assert max(site.runs("removed")) < killed_ms
    assert not site.runs("new")
    until(lambda: [each.name for each in site.schedules.all()] == ["new", "often"], "the list to follow the code")


def test_daily_task_that_is_due_during_a_deployment_runs_late_and_once(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable(), "--result-ttl", "1s")
    code = json.dumps([daily("nightly", now_ms() - 60_000), *json.loads(EVERY_INTERVAL)])
    worker = site.worker(SCHEDULES=code)
    site.wait_for_tick(0)
    until(lambda: site.schedules.get("nightly"), "the schedule to be stored")
    stop(worker)
    due_ms = (now_ms() // 1000 + 2) * 1000
    # The edit moves the task to a time at which no worker runs. It is repeated if the machine has stalled past that.
    while (
        site.schedules.update("nightly", schedule=daily("", due_ms)["schedule"]).next_run_at.timestamp() > due_ms / 1000
    ):
        due_ms = (now_ms() // 1000 + 2) * 1000
    until(lambda: now_ms() > due_ms, "the task to be due")
    for _ in range(2):
        worker = site.worker(SCHEDULES=code)
        until(lambda: site.runs("nightly"), "the daily task")
        site.wait_for_tick(now_ms() + 1000)
        stop(worker)
    assert site.runs("nightly") == [due_ms]


def test_slow_task_builds_no_backlog(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable())
    site.worker(SCHEDULES=json.dumps([{"schedule": 0.1, "kwargs": {"gate": "gate"}}]))
    site.wait_for_tick(0)
    first_ms = now_ms()
    until(lambda: site.schedules.all()[0].next_run_at.timestamp() * 1000 > first_ms + 2000, "twenty occurrences")
    # One occurrence runs, the worker may have received one in advance, and one waits.
    assert site.accepted() <= 3
    (tmp_path / "gate").touch()
    site.wait_for_tick(now_ms())


def test_schedule_that_a_running_worker_has_stays_listed(tmp_path):
    site = Site(tmp_path, "memory")
    old = site.worker(SCHEDULES=json.dumps([daily("old", 0)]))
    until(lambda: site.schedules.get("old"), "the schedule to be stored")
    site.schedules.update("old", enabled=False)
    freeze(old)
    site.worker(SCHEDULES=EVERY_INTERVAL)
    until(lambda: not site.schedules.get("old"), "the new worker to withdraw the schedule")
    old.send_signal(signal.SIGCONT)
    until(lambda: site.schedules.get("old"), "the old worker to declare it again")
    assert not site.schedules.get("old").enabled


def test_worker_submits_through_a_dispatcher_without_the_rest_interface(tmp_path):
    with Redis() as redis:
        store, port = "redis://{}:{}".format(*redis.resp), claim()
        site = Site(tmp_path, store)
        Process([FAAS, "dispatcher", "--mode", "push", "-p", port, "--store", store, "--auth-file", site.tokens])
        site.worker(address=f"127.0.0.1:{port}", SCHEDULES=EVERY_INTERVAL)
        site.wait_for_tick(0)


def test_worker_declares_its_schedules_again_to_a_service_that_has_lost_them(tmp_path):
    site = Site(tmp_path, "memory")
    site.worker(SCHEDULES=EVERY_INTERVAL)
    site.wait_for_tick(0)
    site.service.kill()
    site.service.start()
    site.wait_for_tick(now_ms())
    assert [schedule.name for schedule in site.schedules.all()] == ["clockwork.tick"]


def test_worker_follows_a_clock_that_is_set_back(stores, tmp_path):
    site, clock = Site(tmp_path, stores.new_durable()), Clock(tmp_path, "+8h")
    worker = site.worker(SCHEDULES=EVERY_INTERVAL, **dict(word.split("=", 1) for word in clock.under[1:]))
    site.wait_for_tick(0)
    clock.set("+0")
    until(lambda: sum(at_ms <= now_ms() for at_ms in site.times()) >= 8, "occurrences at the corrected time")
    # The next step back repeats occurrences that have already run.
    clock.set("-1")
    stepped_ms = now_ms()
    until(lambda: any(stepped_ms < at_ms <= now_ms() for at_ms in site.times()), "an occurrence after the step")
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
