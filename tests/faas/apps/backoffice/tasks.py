import os
import time

from celery import shared_task, states
from celery.signals import before_task_publish
from django.core.cache import cache
from django.core.cache.backends.locmem import LocMemCache
from django_celery_results.models import TaskResult


class CountingCache(LocMemCache):
    is_open = False

    def close(self, **_):
        self.is_open = False


@before_task_publish.connect
def record_pending(headers, **_):
    fields = {"task_name": headers["task"], "task_kwargs": headers["kwargsrepr"]}
    TaskResult.objects.store_result("application/json", "utf-8", headers["id"], None, states.PENDING, **fields)


@shared_task
def echo(value):
    return str(value)


@shared_task
def open_cache():
    was_open, cache.is_open = cache.is_open, True
    return os.getpid(), was_open


@shared_task(bind=True)
def own_row(self, user_id):
    return TaskResult.objects.get(task_id=self.request.id).status


@shared_task
def fail(user_id):
    raise LookupError("no such user", user_id)


@shared_task(time_limit=1)
def hang():
    time.sleep(600)
