"""A Django project that runs on Celery if BROKER is set, and on faas otherwise."""

import os

SCHEDULE = {"stocktaking": {"task": "webshop.tasks.count_stock", "schedule": 1.0, "args": ["shelf"]}}

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "webshop.settings")
if "BROKER" in os.environ:
    from celery import Celery

    app = Celery("webshop", beat_schedule=SCHEDULE)
    app.config_from_object("django.conf:settings", namespace="CELERY")
    app.autodiscover_tasks()
else:
    from ringwise import App

    app = App("webshop")
    for name, entry in SCHEDULE.items():
        app.add_periodic_task(name=name, **entry)
