"""Prints what the project observes, as JSON."""

import collections
import contextlib
import json
import time

import django

django.setup()

from django.db import transaction
from django.utils import translation
from django_celery_beat.models import CrontabSchedule, IntervalSchedule, PeriodicTask
from django_celery_results.models import TaskResult

from . import tasks

WAIT_SECONDS = 60


def until(condition):
    deadline = time.monotonic() + WAIT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return value


def row(result, *fields):
    rows = TaskResult.objects.filter(task_id=result.id, status__in=["SUCCESS", "FAILURE"])
    return until(rows.values_list("status", *fields).first)


seen = {}
runs = [tasks.open_cache.delay().get(WAIT_SECONDS) for _ in range(4)]
seen["tasks per process"] = list(collections.Counter(pid for pid, _ in runs).values())
seen["cache was open"] = any(was_open for _, was_open in runs)
with translation.override("de"):
    seen["translation"] = tasks.echo.delay(translation.gettext_lazy("Yes")).get(WAIT_SECONDS)
seen["success"] = row(tasks.own_row.delay(user_id=7), "result", "task_name", "task_args", "task_kwargs")
seen["failure"] = row(tasks.fail.delay(7), "result", "task_args")
seen["time limit"] = row(tasks.hang.delay())
waiting = tasks.echo.apply_async(["later"], countdown=600)
seen["waiting"] = TaskResult.objects.get(task_id=waiting.id).status
with contextlib.suppress(KeyError), transaction.atomic():
    tasks.echo.delay_on_commit("rolled back")
    raise KeyError
with transaction.atomic():
    tasks.echo.delay_on_commit("committed")
until(TaskResult.objects.filter(result='"committed"').exists)
seen["rolled back"] = TaskResult.objects.filter(result='"rolled back"').exists()
seen["zone of a new schedule"] = str(CrontabSchedule().timezone)
interval = IntervalSchedule.objects.create(every=2, period=IntervalSchedule.SECONDS)
periodic = PeriodicTask.objects.create(name="tick", task=tasks.echo.name, interval=interval, args='["first"]')
seen["periodic"] = until(TaskResult.objects.filter(result='"first"').values_list("periodic_task_name").first)
periodic.args = '["edited"]'
periodic.save()
until(TaskResult.objects.filter(result='"edited"').exists)
periodic.delete()
once = PeriodicTask.objects.create(name="once", task=tasks.echo.name, interval=interval, one_off=True, args='["once"]')
until(PeriodicTask.objects.filter(name="once", enabled=False).exists)
once.args = '["enabled again"]'
once.save()
until(TaskResult.objects.filter(result='"enabled again"').exists)
print(json.dumps(seen))
