"""Only the worker imports this module, because of `autodiscover_tasks`."""

import time

from celery import shared_task


@shared_task(name="discovered")
def discovered(x, y=1):
    return x * y


@shared_task(name="discovered with a limit", time_limit=1)
def hang():
    time.sleep(600)


@shared_task(name="discovered with a rate", rate_limit="100/s")
def limited():
    return "ran"
