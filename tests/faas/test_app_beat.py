"""Projects that were written for `celery beat`, with Celery as the control."""

import datetime
import json
import os
import random
import subprocess
import time
import zoneinfo

import pytest
import ringwise
from support.installs import TESTS, python_with
from support.processes import Process, stop
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import TOKEN, AppSite
from faas.pythons import environment

SEED = 132
TOKYO = zoneinfo.ZoneInfo("Asia/Tokyo")
PRELUDE = """
import django
django.setup()
from planner import app
"""
# Prints the next time of each crontab after a start, as Celery's own class computes it.
NEXT_TIMES = """
import datetime, json, sys, celery
from celery.schedules import crontab
from ringwise.schedules import fields_of
app, found = celery.Celery(), []
app.conf.timezone = "Asia/Tokyo"
for fields, start in json.load(sys.stdin):
    start = datetime.datetime.fromtimestamp(start, app.timezone)
    next_time = start + crontab(**fields, app=app, nowfun=lambda: start).remaining_estimate(start)
    found.append([next_time.timestamp(), fields_of(crontab(**fields))["schedule"]])
print(json.dumps(found))
"""


class Project:
    """The project `planner` on Celery, with its beat process, or on faas."""

    def __init__(self, folder, library, **variables):
        self.folder, self.library, self.site = folder, library, AppSite(folder, "planner", f"log:{folder}/log")
        self.python = python_with(TESTS / "faas/requirements-celery.txt")
        self.site.variables |= {
            "LIBRARY": library,
            "DJANGO_SETTINGS_MODULE": "planner.settings",
            "NIGHTLY": "0 3 * * *",
        }
        self.site.variables |= variables
        self.site.variables["PYTHONPATH"] += f"{os.pathsep}{folder}"
        self.beat = None
        (folder / "notes").touch()

    def evaluate(self, code):
        env = environment(**self.site.variables)
        return subprocess.check_output([self.python, "-c", PRELUDE + code], cwd=self.folder, env=env, text=True).strip()

    def worker(self):
        if self.library == "ringwise":
            return self.site.worker("--python", self.python)
        env = environment(**self.site.variables)
        celery = lambda *words: Process(
            [self.python, "-m", "celery", "-A", "planner", *words], cwd=self.folder, env=env
        )
        self.beat = self.beat or celery("beat")
        return celery("worker", "--pool=solo", "--without-mingle", "--without-gossip")

    def notes(self, text):
        lines = map(json.loads, (self.folder / "notes").read_text().split("\n")[:-1])
        return [details for found, details in lines if found == text]

    def wait_for_ticks(self, count):
        before = len(self.notes("tick"))
        until(lambda: len(self.notes("tick")) >= before + count, "the schedule of the settings to run")


@pytest.fixture(params=["celery", "ringwise"])
def new_project(request, tmp_path):
    with Redis() as redis:
        broker = "redis://{}:{}".format(*redis.resp)
        yield lambda **variables: Project(tmp_path, request.param, BROKER=broker, **variables)


def random_crontab(rng):
    choices = {
        "minute": ["*", "*/15", "*/7", 0, [5, 50], "50-10", "10-40/9", "0,30"],
        "hour": ["*", "*/5", 3, "22-2", "8-17/3,0", [0, 12]],
        "day_of_week": ["*", "*", "*/2", "mon-fri", "Sunday", 0, "fri-mon", "sat,sun"],
        "day_of_month": ["*", "*", "*/2", "1-7", 13, "28-3", "2-30/2"],
        "month_of_year": ["*", "*", "*/3", "nov-feb", 6, "2-12/2"],
    }
    return {name: rng.choice(values) for name, values in choices.items()}


def test_crontab_has_the_times_of_celery(tmp_path):
    site, rng = AppSite(tmp_path, "clockwork", "memory"), random.Random(SEED)
    cases = [(random_crontab(rng), int(time.time()) + rng.randrange(3600, 10**8) | 1) for _ in range(300)]
    command, env = (
        [python_with(TESTS / "faas/requirements-celery.txt"), "-c", NEXT_TIMES],
        environment(**site.variables),
    )
    expected = json.loads(subprocess.check_output(command, input=json.dumps(cases), env=env, text=True))
    schedules = ringwise.App("shop", site.service.base, TOKEN, timezone="Asia/Tokyo").schedules
    for (fields, start), (next_time, text_of_celerys_class) in zip(cases, expected, strict=True):
        crontab, starts_at = ringwise.crontab(**fields), datetime.datetime.fromtimestamp(start, TOKYO)
        stored = schedules.set("report", crontab, "report", starts_at=starts_at)
        assert (stored.next_run_at.timestamp(), stored.schedule) == (next_time, text_of_celerys_class), (fields, start)


def test_schedule_that_faas_cannot_follow_is_refused_with_advice():
    app = ringwise.App("shop")
    for define, advice in [
        (lambda: ringwise.crontab(hour=24), "0 to 23"),
        (lambda: ringwise.crontab(minute="*/0"), "not a valid minute"),
        (lambda: ringwise.schedules.solar("sunset", 0, 0), "eta="),
        (lambda: app.add_periodic_task(5, "report", expires_at=datetime.datetime(2030, 1, 1)), "time zone"),
        (lambda: app.conf.update(beat_schedule={"report": {"task": "report"}}) or app.periodic_tasks, "needs task and"),
    ]:
        with pytest.raises((TypeError, ValueError), match=advice):
            define()


def test_crontab_is_read_in_djangos_time_zone(new_project):
    project = new_project()
    project.worker()
    project.wait_for_ticks(1)
    if project.library == "celery":
        next_run = 'app.now() + app.conf.beat_schedule["nightly"]["schedule"].remaining_estimate(app.now())'
    else:
        next_run = 'app.schedules.get("nightly").next_run_at'
    seconds = float(project.evaluate(f"print(({next_run}).timestamp())"))
    assert datetime.datetime.fromtimestamp(round(seconds / 3600) * 3600, TOKYO).hour == 3


def test_worker_refuses_to_start_if_the_zone_of_the_settings_would_move_a_cron_expression(tmp_path):
    project = Project(tmp_path, "ringwise")
    worker = project.site.spawn_worker("--app", "planner", "--python", project.python, CRON="0 3 * * *")
    assert worker.wait(WAIT_SECONDS_MAX) != 0
    assert 'timezone="Asia/Tokyo"' in worker.logged()
    project.site.worker("--python", project.python, CRON="* * * * * *")
    until(lambda: project.notes("cron"), "a schedule that no zone moves")


@pytest.mark.extended
def test_daily_task_that_is_due_during_a_deployment_runs_late_and_once(new_project):
    due = (time.time() + 90) // 60 * 60
    project = new_project(NIGHTLY=datetime.datetime.fromtimestamp(due, TOKYO).strftime("%M %H * * *"))
    worker = project.worker()
    project.wait_for_ticks(2)
    stop(worker)
    time.sleep(max(0, due + 2 - time.time()))
    project.worker()
    until(lambda: project.notes("nightly"), "the daily task")
    project.wait_for_ticks(5)
    assert len(project.notes("nightly")) == 1
