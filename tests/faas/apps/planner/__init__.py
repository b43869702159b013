"""A Django project with periodic tasks, for Celery or for faas. Only its imports depend on the variable LIBRARY."""

import json
import os

if os.environ["LIBRARY"] == "celery":
    from celery import Celery as App
else:
    from ringwise import App

app = App("planner")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task(name="Take a note")
def note(text, **details):
    with open("notes", "a") as file:
        print(json.dumps([text, details]), file=file)


if cron := os.environ.get("CRON"):
    app.add_periodic_task(cron, note, ["cron"], name="cron")
