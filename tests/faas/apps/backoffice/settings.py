import os

INSTALLED_APPS = ["backoffice", "django_celery_beat", "django_celery_results"]
# In its default mode, SQLite fails at once if a transaction that has read must wait to write.
options = {"timeout": 60, "transaction_mode": "IMMEDIATE"}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3", "OPTIONS": options}}
CACHES = {"default": {"BACKEND": "backoffice.tasks.CountingCache"}}
TIME_ZONE = "Asia/Tokyo"

CELERY_BROKER_URL = os.environ["BROKER"]
CELERY_TIMEZONE = TIME_ZONE
CELERY_BEAT_SCHEDULER = "django_celery_beat.schedulers:DatabaseScheduler"
CELERY_RESULT_BACKEND = "django-db"
CELERY_RESULT_EXTENDED = True
CELERY_RESULT_EXPIRES = 7 * 24 * 3600
CELERY_TASK_DEFAULT_QUEUE = "default"
CELERY_TASK_TRACK_STARTED = True
CELERY_WORKER_CONCURRENCY = 1
CELERY_WORKER_MAX_TASKS_PER_CHILD = 2
CELERY_BEAT_SCHEDULE = {"in the code": {"task": "backoffice.tasks.echo", "schedule": 3600, "args": ["hourly"]}}
