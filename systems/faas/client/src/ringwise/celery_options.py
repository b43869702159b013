"""The options with Celery's names. Each has Celery's meaning, or is refused with advice on what to use."""

from __future__ import annotations

import datetime
import time
from collections.abc import Iterable, Mapping
from typing import Any, NoReturn

from . import app_current
from .app_routes import queue_name
from .function import TaskOptions

SECONDS_MAX = 365 * 24 * 3600
OWN_OPTIONS = tuple(name for name in TaskOptions._fields if name != "env")

# These options describe what the service always does, so the value False is refused.
ALWAYS_TRUE = {
    "acks_late": "a task always runs again if its worker is lost, so make it idempotent",
    "acks_on_failure_or_timeout": "use autoretry_for, or retries",
    "reject_on_worker_lost": "a task always runs again if its worker is lost, up to the service's --max-attempts",
}
# These options tune Celery's broker and its messages, and do not change what a task does.
HARMLESS = frozenset(
    {
        "add_to_parent",
        "compression",
        "delivery_mode",
        "retry",
        "retry_policy",
        "send_events",
        "shadow",
        "shared",
        "trail",
    }
)
REPLACEMENTS = {
    "exchange": "use queue=",
    "link_error": "use on_failure of a base class, or the signal task_failure",
    "pydantic": "validate the arguments in the task",
    "routing_key": "use queue=",
}
# The attributes of Celery's objects that do not exist here.
ATTRIBUTES = {
    "use app.send_task() or apply_async()": "amqp producer_pool producer_or_acquire",
    "use app.control.ping(), because there is no broker": """broker_connection connection connection_for_read
        connection_for_write connection_or_acquire pool""",
    "use AsyncResult and update_state()": "backend",
    "use the signals of ringwise.signals": "events send_event steps user_options log loader",
    "run `faas worker --app MODULE`": "start worker_main Worker Beat",
    "use group() with one task for each part of the items": "chunks map starmap skew",
    "submit the other task, and return its ID": "replace add_to_chord",
    "return the IDs of the other tasks from the task": "children collect graph",
    "remove the call, because a result expires after the service's --result-ttl": "forget",
    "store the value in the task, or use the result backend django-db": "args kwargs date_done queue retries worker",
    "use apply(), which runs the task with a request": "push_request pop_request",
}


class _Setting:
    """An option whose default is a setting of the task's application."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __get__(self, task: Any, owner: object = None) -> Any:
        app = getattr(task, "_app", None) or app_current.latest
        return getattr(app.conf, self.name) if app else None


class CeleryOptions:
    """The options of a task's definition, with Celery's defaults. A base class may set them as class attributes."""

    bind: bool = False
    """Whether the function receives the task as its first argument."""
    max_retries: int | None = 3
    """The limit for `retry` and `autoretry_for`, or None for no limit. It causes no retry by itself."""
    default_retry_delay: float = 180
    """The delay of `retry` and `autoretry_for`, in seconds."""
    autoretry_for: tuple[type[BaseException], ...] = ()
    """The exception classes after which `retry` is called."""
    dont_autoretry_for: tuple[type[BaseException], ...] = ()
    """The exception classes that are excluded from `autoretry_for`."""
    retry_kwargs: Mapping[str, Any] = {}
    """The arguments with which `autoretry_for` calls `retry`."""
    retry_backoff: float = False
    """The first delay of `autoretry_for`, in whole seconds, which then doubles. True means one second."""
    retry_backoff_max: float = 600
    """The longest delay of `retry_backoff`, in seconds."""
    retry_jitter: bool = True
    """Whether each delay of `retry_backoff` is replaced with a random one that is at most as long."""
    throws: tuple[type[BaseException], ...] = ()
    """The exception classes that are logged without a traceback, and are not sent to Sentry."""
    typing: bool = True
    """Whether a submission checks its arguments against the function's parameters."""
    store_errors_even_if_ignored: Any = _Setting("task_store_errors_even_if_ignored")
    """Whether the result backend django-db stores the failures of a task with `ignore_result`."""
    track_started: Any = _Setting("task_track_started")
    """Whether the state of a running task reads STARTED instead of PENDING."""

    # A call may override the following options.
    queue: Any = None
    priority: int | None = None
    expires: Any = None
    """The task is revoked unless it starts within this many seconds, or before this time."""
    ignore_result: Any = _Setting("task_ignore_result")
    rate_limit: Any = _Setting("task_default_rate_limit")
    serializer: Any = _Setting("task_serializer")
    """With "json", the arguments are converted as JSON would convert them. They are always pickled."""
    soft_time_limit: Any = _Setting("task_soft_time_limit")
    """The number of seconds after which SoftTimeLimitExceeded is raised in the task."""
    time_limit: Any = _Setting("task_time_limit")
    """The number of seconds after which the task's process is killed."""

    acks_late: bool = True
    acks_on_failure_or_timeout: bool = True
    reject_on_worker_lost: bool = True

    _own_options: Mapping[str, Any] = {}  # The options that Celery does not have, such as `concurrency`.

    def _define(self, options: Mapping[str, Any], is_custom: bool) -> None:
        """Applies the options of `@app.task`. With `is_custom`, unknown options become attributes for the base class."""
        options = _renamed(options)
        own = {name: value for name, value in options.items() if name in OWN_OPTIONS and name not in DEFINITION}
        celery = options.keys() & {"max_retries", "default_retry_delay", "autoretry_for"}
        if celery and (ours := own.keys() & {"retries", "retry_delay", "retry_on", "dont_retry_on"}):
            raise TypeError(
                f"{min(celery)} cannot be combined with {min(ours)}: use either max_retries, default_retry_delay and "
                "autoretry_for, or retries, retry_delay and retry_on"
            )
        for name in options.keys() - own.keys() - HARMLESS:
            if name in REPLACEMENTS or not (is_custom or name in DEFINITION or name in HOOKS):
                refuse_option(name)
            # As in Celery, a hook that is given as an option receives the task as `self`.
            vars(self)[name] = options[name].__get__(self) if name in HOOKS else options[name]
        self._own_options = {**self._own_options, **own}
        self._check_definition()

    def _check_definition(self) -> None:
        if self.bind or self.autoretry_for:
            # A task has copies of its function's attributes, and tenacity's `retry` would hide the method.
            vars(self).pop("retry", None)
        for name in ("autoretry_for", "dont_autoretry_for", "throws"):
            if getattr(self, name) != ():
                vars(self)[name] = _classes(name, getattr(self, name))
        for name in ("default_retry_delay", "retry_backoff", "retry_backoff_max"):
            check_seconds(name, getattr(self, name))
        if not isinstance(self.max_retries, (int, type(None))):
            raise TypeError(f"max_retries must be an integer or None, not {self.max_retries!r}")
        for name in REPLACEMENTS:
            if getattr(type(self), name, None):
                refuse_option(name)
        # The settings are not read yet, because Django's may still be importing this module.
        given = {name: value for name, value in vars(self).items() if name in FOR_CALLS}
        service_options(
            call_options({**given, **self._own_options, **{name: getattr(self, name) for name in ALWAYS_TRUE}})
        )


DEFINITION = frozenset(name for name in CeleryOptions.__annotations__ if not name.startswith("_"))
HOOKS = frozenset({"before_start", "on_success", "on_retry", "on_failure", "after_return"})
FOR_CALLS = (
    "queue",
    "priority",
    "expires",
    "ignore_result",
    "rate_limit",
    "serializer",
    "soft_time_limit",
    "time_limit",
)
_ONLY_FOR_CALLS = frozenset({"argsrepr", "kwargsrepr", "headers", "_group"})


def call_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Checks the options of a call, and returns those that have an effect."""
    found = {}
    for name, value in _renamed(options).items():
        if name in ALWAYS_TRUE:
            if value is False:
                raise ValueError(f"{name} cannot be turned off: {ALWAYS_TRUE[name]}")
        elif value is None or name in HARMLESS or (name in ("exchange", "routing_key") and options.get("queue")):
            continue
        elif name in FOR_CALLS or name in OWN_OPTIONS or name in _ONLY_FOR_CALLS:
            found[name] = value
        elif name in DEFINITION:
            raise TypeError(f"{name} cannot be set for one call: pass it to @app.task")
        else:
            refuse_option(name)
    return found


def service_options(options: Mapping[str, Any]) -> TaskOptions:
    """Returns those of the `call_options` that the service applies."""
    soft, hard = options.get("soft_time_limit"), options.get("time_limit")
    if soft:
        check_seconds("soft_time_limit", soft)
        if hard and hard < soft:
            raise ValueError("soft_time_limit must not exceed time_limit or timeout")
    own = {name: value for name, value in options.items() if name in OWN_OPTIONS}
    # As in Celery, a limit of zero is no limit.
    own.update(timeout=hard or None, rate_limit=own.get("rate_limit") or None, queue=queue_name(own.get("queue")))
    found = TaskOptions(**own)
    found.check()
    return found


def _renamed(options: Mapping[str, Any]) -> dict[str, Any]:
    if "time_limit" in options and "timeout" in options:
        raise TypeError("time_limit is another name for timeout: pass only one of them")
    return {"time_limit" if name == "timeout" else name: value for name, value in options.items()}


def refuse_option(name: str) -> NoReturn:
    known = ", ".join(sorted({*OWN_OPTIONS, *DEFINITION}))
    advice = REPLACEMENTS.get(name, f"set it in a base class, or use one of {known}")
    raise TypeError(f"a task has no option {name}: {advice}")


def refuse_attribute(owner: str, name: str) -> NoReturn:
    advice = next((f": {advice}" for advice, names in ATTRIBUTES.items() if name in names.split()), "")
    raise AttributeError(f"{owner} has no attribute {name}{advice}")


def arguments_of(
    args: Iterable[Any] | None, kwargs: Mapping[str, Any] | None
) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Refuses an `args` whose iteration would pass the keys of a dict or the letters of a string."""
    if args and isinstance(args, (str, bytes, Mapping)):
        advice = "kwargs={...} for keyword arguments" if isinstance(args, Mapping) else "args=[value] for one argument"
        raise TypeError(f"args must be a list or tuple, not {type(args).__name__}: use {advice}")
    if kwargs and not isinstance(kwargs, Mapping):
        raise TypeError(f"kwargs must be a dict, not {type(kwargs).__name__}")
    return tuple(args or ()), dict(kwargs or {})


def countdown_of(eta: datetime.datetime | None, countdown: float | None) -> float | None:
    if eta is None:
        return countdown
    if countdown is not None:
        raise ValueError("eta cannot be combined with countdown: pass only one of them")
    return seconds_until("eta", eta)


def seconds_until(name: str, moment: datetime.datetime | str) -> float:
    moment = datetime.datetime.fromisoformat(moment) if isinstance(moment, str) else moment
    if moment.utcoffset() is None:
        raise ValueError(
            f"{name} needs a time zone: use {name}.replace(tzinfo=...), or {name}.astimezone() for local time"
        )
    return moment.timestamp() - time.time()


def check_seconds(name: str, value: object) -> None:
    if not isinstance(value, (int, float)) or not 0 <= value <= SECONDS_MAX:
        raise ValueError(f"{name} must be a number of seconds from 0 to {SECONDS_MAX}, not {value!r}")


def _classes(name: str, given: Any) -> tuple[type[BaseException], ...]:
    classes = tuple(given) if isinstance(given, (tuple, list, set, frozenset)) else (given,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in classes):
        raise TypeError(f"{name} takes a tuple of exception classes, not {given!r}")
    return classes
