"""The settings of the project."""

import importlib
import os

crontab = importlib.import_module(f"{os.environ['LIBRARY']}.schedules").crontab

SECRET_KEY = "only for tests"
TIME_ZONE = "Asia/Tokyo"

CELERY_BROKER_URL = os.environ.get("BROKER")
CELERY_BEAT_MAX_LOOP_INTERVAL = 0.5
CELERY_BEAT_SCHEDULE = {
    "tick": {"task": "Take a note", "schedule": 0.5, "args": ["tick"]},
    "nightly": {"task": "Take a note", "schedule": crontab.from_string(os.environ["NIGHTLY"]), "args": ["nightly"]},
}
