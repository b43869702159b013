import os

DATA = os.environ["SHOP_DATA"]
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
TIME_ZONE = "Asia/Tokyo"
LOGGING = {
    "version": 1,
    "formatters": {"plain": {"format": "%(levelname)s %(name)s %(module)s.%(funcName)s:%(lineno)d %(message)s"}},
    "handlers": {
        "file": {"class": "logging.FileHandler", "filename": f"{DATA}/shop.log", "formatter": "plain", "delay": True},
        "console": {"class": "logging.StreamHandler", "stream": "ext://sys.stdout"},
    },
    "loggers": {"shop": {"handlers": ["file", "console"], "level": "INFO"}},
}
