import os

INSTALLED_APPS = ["webshop"]
SQLITE_OPTIONS = {"timeout": 60, "init_command": "PRAGMA synchronous=OFF"}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3", "OPTIONS": SQLITE_OPTIONS}}
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"

CELERY_BROKER_URL = CELERY_RESULT_BACKEND = os.environ.get("BROKER")
CELERY_TASK_ALWAYS_EAGER = RINGWISE_TASK_ALWAYS_EAGER = "EAGER" in os.environ

if "MOCK_DSN" in os.environ:
    import sentry_sdk

    sentry_sdk.init(os.environ["MOCK_DSN"])
