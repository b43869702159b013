"""`App.conf`: the settings of an application, under Celery's names.

Every setting of Celery is applied, is refused with advice, or is harmless. The harmless ones tune Celery's own
machinery, such as its broker, and are not listed here.
"""

from __future__ import annotations

import datetime
import functools
import importlib
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Any, MutableMapping  # noqa: UP035 (Python 3.8 cannot subscript the class of `collections.abc`)

from .errors import ImproperlyConfigured

# The queue in which Celery puts the tasks that name none.
DEFAULT_QUEUE = "celery"
# The default of the service's --result-ttl, and of Celery's `result_expires`.
RESULT_TTL = datetime.timedelta(days=1)
DJANGO_RESULTS = "django-db"
DJANGO_SCHEDULERS = ("django", *(f"django_celery_beat.schedulers{each}DatabaseScheduler" for each in ":."))

DEFAULTS: Mapping[str, Any] = {
    "beat_schedule": {},
    "beat_scheduler": None,
    "broker_transport_options": {},
    "broker_url": None,
    "enable_utc": True,
    "imports": (),
    "include": (),
    "result_backend": None,
    "result_backend_transport_options": {},
    "result_expires": RESULT_TTL,
    "result_extended": False,
    "result_serializer": "pickle",
    "task_acks_late": True,
    "task_always_eager": None,
    "task_annotations": None,
    "task_default_priority": None,
    "task_default_queue": DEFAULT_QUEUE,
    "task_default_rate_limit": None,
    "task_eager_propagates": None,
    "task_ignore_result": False,
    "task_queues": None,
    "task_routes": None,
    "task_serializer": "pickle",
    "task_soft_time_limit": None,
    "task_store_eager_result": False,
    "task_store_errors_even_if_ignored": False,
    "task_time_limit": None,
    "task_track_started": False,
    "timezone": None,
    "worker_concurrency": None,
    "worker_log_format": "[%(asctime)s: %(levelname)s/%(process)d] %(message)s",
    "worker_max_tasks_per_child": None,
    "worker_task_log_format": "[%(asctime)s: %(levelname)s/%(process)d] %(task_name)s[%(task_id)s]: %(message)s",
}

_RUNS_AGAIN = (
    "remove it, and pass --max-attempts 1 to `faas serve` if a task must not run again after its worker is lost"
)
# These settings are accepted only with the given values, which describe what `faas` does.
REFUSED: Mapping[str, tuple[tuple[object, ...], str]] = {
    "beat_scheduler": (
        (None, "celery.beat:PersistentScheduler", "celery.beat.PersistentScheduler", *DJANGO_SCHEDULERS),
        "use beat_schedule, app.add_periodic_task() or app.schedules, whose schedules the service stores",
    ),
    "security_key": ((None,), "use the service's --auth-file, and TLS"),
    "task_acks_late": ((None, True), _RUNS_AGAIN),
    "task_acks_on_failure": ((None, True), "use autoretry_for"),
    "task_acks_on_failure_or_timeout": ((None, True), "use the option retries of @app.task"),
    "task_acks_on_timeout": ((None, True), "use the option retry_on=TimeoutError of @app.task"),
    "task_inherit_parent_priority": ((None, False), "pass priority= to apply_async()"),
    "task_reject_on_worker_lost": ((None, True), _RUNS_AGAIN),
    "worker_direct": ((None, False), "give each worker a queue of its own with -Q"),
    "worker_disable_rate_limits": ((None, False), "remove the option rate_limit from the tasks"),
    "worker_max_memory_per_child": ((None, 0), "use worker_max_tasks_per_child"),
}

_HARMLESS_PREFIXES = "accept_content", "broker_", "result_accept_", "worker_hijack_", "worker_prefetch_"

# The names from before Celery 4 that the rule in `_canonical` does not cover.
_RENAMED = {
    "celery_eager_propagates_exceptions": "task_eager_propagates",
    "celery_task_result_expires": "result_expires",
    "celery_disable_rate_limits": "worker_disable_rate_limits",
    "celeryd_task_soft_time_limit": "task_soft_time_limit",
    "celeryd_task_time_limit": "task_time_limit",
}
_OLD_PREFIXES = ("celerybeat_", "beat_"), ("celeryd_", "worker_"), ("celery_", ""), ("celery_", "task_")


class Settings(MutableMapping[str, Any]):
    """A mapping whose keys are also attributes. Assigned values override those of `App.config_from_object`.

    Until that method is called, the source is Django's settings that begin with CELERY, if the program uses Django.
    """

    _changes: dict[str, Any]
    _defaults: dict[str, Any]
    _source: Callable[[], object] | None
    _namespace: str
    _loaded: dict[str, Any] | None
    _version = 0  # Changes whenever a value may have changed.

    def __init__(self, defaults: Mapping[str, Any]) -> None:
        own = {name: dict(value) if isinstance(value, dict) else value for name, value in DEFAULTS.items()}
        vars(self).update(_changes={}, _defaults={**own, **defaults}, _source=None, _namespace="", _loaded=None)

    def __getitem__(self, key: str) -> Any:
        name = self._name(key)
        if name in self._changes:
            return self._changes[name]
        loaded = self._load()
        return loaded[name] if name in loaded else self._defaults[name]

    def __setitem__(self, key: str, value: Any) -> None:
        _check(key, self._name(key), value)
        self._changes[self._name(key)] = value
        self._clear_attributes()

    def __delitem__(self, key: str) -> None:
        del self._changes[self._name(key)]
        self._clear_attributes()

    def __iter__(self) -> Iterator[str]:
        return iter({**self._defaults, **self._load(), **self._changes})

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __getattr__(self, name: str) -> Any:
        try:
            if not name.startswith("_"):  # The next access finds the attribute without a call.
                return vars(self).setdefault(name, self[name])
        except KeyError:
            pass
        raise AttributeError(f"the application has no setting {name}")

    def __setattr__(self, name: str, value: Any) -> None:
        self[name] = value

    def __delattr__(self, name: str) -> None:
        del self[name]

    def _check_all(self) -> None:
        """Loads the source, and refuses the values that are wrong only in combination."""
        self._load()
        self._clear_attributes()  # Django's settings may have become available.
        seconds = seconds_of(self.result_expires)
        if self.result_backend != DJANGO_RESULTS and not 0 < seconds <= RESULT_TTL.total_seconds():
            raise ImproperlyConfigured(
                "faas does not support a result_expires of more than a day: remove it, and pass --result-ttl to "
                "`faas serve`"
            )

    def _set_source(self, source: Callable[[], object], namespace: str | None) -> None:
        vars(self).update(_source=source, _namespace=(namespace or "").lower().rstrip("_"))
        self._forget()

    def _name(self, key: str) -> str:
        return key if key in DEFAULTS else _canonical(key, self._namespace)

    def _load(self) -> dict[str, Any]:
        """Reads the source at the first use, because Django's settings may import the application's module."""
        if self._loaded is not None:
            return self._loaded
        source = self._source() if self._source else django_settings()
        if source is None:
            return {}
        keys = [key for key in (source if isinstance(source, Mapping) else dir(source)) if not key.startswith("_")]
        if self._source is None:
            keys = [key for key in keys if key.startswith("CELERY")]
        elif self._namespace:
            keys = [key for key in keys if key.lower().startswith((self._namespace, "celery", "broker_"))]
        loaded = {}
        for key in sorted(keys, key=len):  # A name from before Celery 4 is shorter, and yields to the new name.
            value = loaded[self._name(key)] = source[key] if isinstance(source, Mapping) else getattr(source, key)
            _check(key, self._name(key), value)
        if "django.conf" in sys.modules:  # `override_settings` sends this signal.
            importlib.import_module("django.core.signals").setting_changed.connect(self._forget)
        vars(self).update(_loaded=loaded)
        return loaded

    def _forget(self, **_: object) -> None:
        vars(self).update(_loaded=None)
        self._clear_attributes()

    def _clear_attributes(self) -> None:
        vars(self).update(_version=self._version + 1)
        for name in [name for name in list(vars(self)) if not name.startswith("_")]:
            vars(self).pop(name, None)


def django_settings() -> Any:
    """Returns Django's settings, or None if this process does not use them."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    is_usable = settings is not None and (settings.configured or os.environ.get("DJANGO_SETTINGS_MODULE"))
    return settings if is_usable else None


def imported(name: Any) -> Any:
    """Returns the object at MODULE, MODULE:NAME or MODULE.NAME. Anything but a string is returned as it is."""
    if not isinstance(name, str):
        return name
    module, _, path = name.partition(":")
    try:
        found = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if path or "." not in module or error.name != module:
            raise
        return imported(":".join(module.rsplit(".", 1)))
    return functools.reduce(getattr, filter(None, path.split(".")), found)


def seconds_of(duration: datetime.timedelta | float | None) -> float:
    """Returns a duration in seconds, or 0 for None."""
    return duration.total_seconds() if isinstance(duration, datetime.timedelta) else float(duration or 0)


def is_setting(name: str) -> bool:
    """Whether `name` is a setting of Celery, and is not also a likely name for a program's own attribute."""
    return (name in DEFAULTS or name in REFUSED or name.startswith(_HARMLESS_PREFIXES)) and "_" in name


@functools.lru_cache(maxsize=1024)
def _canonical(key: str, namespace: str) -> str:
    """Returns the current name of a setting. A key that is not a known setting loses only its namespace."""
    lowered = key.lower()
    bare = lowered[len(namespace) + 1 :] if namespace and lowered.startswith(f"{namespace}_") else None
    old_forms = [new + lowered[len(old) :] for old, new in _OLD_PREFIXES if lowered.startswith(old)]
    for name in (bare, _RENAMED.get(lowered), *old_forms, lowered):
        if name and (name in DEFAULTS or name in REFUSED):
            return name
    return bare or key


def _check(key: str, name: str, value: object) -> None:
    if name in REFUSED and value not in REFUSED[name][0]:
        raise ImproperlyConfigured(f"faas does not support {key}={value!r}: {REFUSED[name][1]}")
