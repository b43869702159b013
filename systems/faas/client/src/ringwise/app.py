"""The application mode: tasks are sent by name to the workers of `faas worker --app`, which have the same code."""

from __future__ import annotations

import contextlib
import copy
import datetime
import functools
import importlib
import json
import os
import pathlib
import pickle
import sys
import time
import uuid
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Generic, TypeVar, overload

from . import task_ids
from .addresses import Service
from .app_connections import Connections
from .app_result import TaskResult
from .client import URL
from .connection import sentence
from .errors import NoServiceError, PicklingError, ServiceError, TlsError
from .function import TaskOptions
from .pickling import text
from .running import RunningTask

T = TypeVar("T")
Hook = TypeVar("Hook", bound="Callable[[], Any]")

PROTOCOL = 5  # The newest pickle protocol that every supported Python reads.
NAME_BYTES_MAX = 255
OPTIONS = tuple(name for name in TaskOptions._fields if name != "env")


class App:
    """The tasks of an application. It connects on first use, and threads and forked processes may share it.

    Workers with the same `name` share the tasks, and import the modules in `include` to find them. `url` and `token`
    have the same meaning and defaults as for `Client`, and TLS is configured by the variables RINGWISE_TLS_*.
    A request to an unavailable or full service is retried for `outage_timeout` seconds.
    """

    def __init__(
        self,
        name: str,
        url: str | Iterable[str] | None = None,
        token: str | None = None,
        *,
        include: Iterable[str] = (),
        outage_timeout: float = 5.0,
    ) -> None:
        if not outage_timeout > 0:
            raise ValueError("outage_timeout must be a positive number of seconds")
        # Workers of any later release read these five attributes. See app_loader.py and app_slot.py of the worker.
        self.name = _checked_name(_importable(name))
        self.include = [include] if isinstance(include, str) else list(include)
        self.tasks: dict[str, Callable[..., Any]] = {}
        self.process_hooks: list[Callable[[], object]] = []
        self.task_contexts: list[Callable[[], contextlib.AbstractContextManager[Any]]] = []
        service = Service(url or os.environ.get("RINGWISE_URL") or URL, token or os.environ.get("RINGWISE_TOKEN"))
        self._connections = Connections(service)
        self._outage_timeout = outage_timeout
        self._function_ids: dict[str, str] = {}  # The keys are the bodies of the registrations.

    def __repr__(self) -> str:
        return f"<ringwise.App {self.name}>"

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("an App and its tasks cannot be pickled, because they hold a token")

    @overload
    def task(self, function: Callable[..., T], *, name: str | None = None, **options: Any) -> Task[T]: ...

    @overload
    def task(self, *, name: str | None = None, **options: Any) -> Callable[[Callable[..., T]], Task[T]]: ...

    def task(self, function: Callable[..., Any] | None = None, *, name: str | None = None, **options: Any) -> Any:
        """Registers a function as `name`, by default MODULE.FUNCTION.

        It takes all `TaskOptions` except `env`, and Celery's options, such as `bind` and `soft_time_limit`.
        """
        if function is None:
            return functools.partial(self.task, name=name, **options)
        task = Task(self, function, _checked_name(name or f"{_importable(function.__module__)}.{function.__name__}"))
        task._set_options(task._define(options))
        if _origin(self.tasks.get(task.name, function)) != _origin(function):
            raise ValueError(f"two functions have the task name {task.name}: pass another name=")
        self.tasks[task.name] = task
        return task

    def on_process_start(self, hook: Hook) -> Hook:
        """Makes each worker process call `hook()` after it has been forked, and before its first task."""
        self.process_hooks.append(hook)
        return hook

    def around_task(self, context: Hook) -> Hook:
        """Makes workers run each task within `with context():`, as in `app.around_task(flask_app.app_context)`."""
        self.task_contexts.append(context)
        return context

    def result(self, task_id: str | uuid.UUID) -> TaskResult[Any]:
        """Returns the handle of a task that any process has submitted."""
        return TaskResult(task_ids.parse(task_id), self._connections, self._outage_timeout, is_verified=False)

    def _submit(self, registration: str, call: dict[str, Any]) -> None:
        known = self._function_ids.get(registration)
        call["function_id"] = known or self._register(registration)
        status, answer = self._execute(call)
        if known and b"there is no function" in answer:  # The service has evicted it. The status is configurable.
            call["function_id"] = self._register(registration)
            status, answer = self._execute(call)
        if status // 100 != 2 or call["task_id"].encode() not in answer:
            raise ServiceError(f"the service refuses the task: {sentence(status, answer)}")

    def _execute(self, call: dict[str, Any]) -> tuple[int, bytes]:
        try:
            return self._post("/app/execute_function", json.dumps(call))
        except TlsError:
            raise
        except NoServiceError as error:
            advice = f"the task may still run, so submit it again only with task_id={call['task_id']!r}"
            raise NoServiceError(f"{error}; {advice}") from None

    def _register(self, registration: str) -> str:
        # With any idempotency key, the service reuses an identical function.
        status, answer = self._post("/app/register_function", registration, key="app")
        if status == 404:
            raise ServiceError(f"the service at {self._connections.service.url} is too old for App: upgrade it")
        if status // 100 != 2 or b'"function_id"' not in answer:
            raise ServiceError(f"the service refuses the task: {sentence(status, answer)}")
        function_id = self._function_ids[registration] = str(json.loads(answer)["function_id"])
        return function_id

    def _post(self, path: str, body: str, key: str | None = None) -> tuple[int, bytes]:
        seconds = self._outage_timeout
        with self._connections.borrow() as connection:
            return connection.exchange(
                "POST", path, body.encode(), key=key, away_max=seconds, answer_min=seconds, room_max=seconds
            )


class Task(RunningTask, Generic[T]):
    """A function of an `App`. Calling it runs it in this process, and `delay` runs it on a worker."""

    def __init__(self, app: App, function: Callable[..., T], name: str) -> None:
        functools.update_wrapper(self, function)
        self.app, self.function, self.name = app, function, name
        self._options = TaskOptions()

    def __call__(self, /, *args: Any, **kwargs: Any) -> T:
        return self.function(*self._arguments(args), **kwargs)

    def __repr__(self) -> str:
        return f"<ringwise task {self.name}>"

    def options(self, **options: Any) -> Task[T]:
        """Returns the same task with other options, as in `send.options(priority=5).delay(3)`."""
        task = copy.copy(self)
        task._set_options(options)
        return task

    def submit(self, /, *args: Any, **kwargs: Any) -> TaskResult[T]:
        """Submits a call, and returns once the service has stored it. Raises ServiceError or PicklingError otherwise.

        After NoServiceError, the task may still run, because only the response may have been lost.
        """
        return self.apply_async(args, kwargs)

    delay = submit

    def delay_on_commit(self, /, *args: Any, **kwargs: Any) -> None:
        """Submits a call when Django's current transaction commits, and not if it is rolled back."""
        importlib.import_module("django.db.transaction").on_commit(lambda: self.apply_async(args, kwargs))

    def apply_async(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        *,
        countdown: float | None = None,
        eta: datetime.datetime | None = None,
        task_id: str | uuid.UUID | None = None,
        **options: Any,
    ) -> TaskResult[T]:
        """Like `submit`, with options. The task starts after `countdown` seconds, or at the time `eta`.

        `task_id` is a UUID. If the service already has that task, the call changes nothing.
        """
        if eta is not None:
            if eta.utcoffset() is None or countdown is not None:
                raise ValueError("eta needs a time zone, and cannot be combined with countdown")
            countdown = eta.timestamp() - time.time()
        if countdown is not None:
            options["delay"] = max(countdown, 0)
        task, app = self.options(**options) if options else self, self.app
        try:
            payload = pickle.dumps((tuple(args or ()), dict(kwargs or {})), PROTOCOL)
        except Exception as error:
            raise PicklingError(f"the arguments of {self.name} cannot be pickled: {error}") from error
        # `task_ids.new` keeps random bits, which the children of a fork without Python's handlers would share.
        chosen = str(uuid.uuid4()) if task_id is None else task_ids.parse(task_id)
        app._submit(task._registration, {**task._fields, "task_id": chosen, "payload": text(payload)})
        return TaskResult(chosen, app._connections, app._outage_timeout, is_verified=task_id is None)

    def _set_options(self, options: dict[str, Any]) -> None:
        options = self._translate(options)
        if unknown := options.keys() - OPTIONS:
            raise TypeError(f"a task has no option {min(unknown)}: the options are {', '.join(OPTIONS)}")
        self._options = self._options.changed_by(TaskOptions(**options))
        self._options.check()
        self._fields = self._options.fields()
        self._registration = json.dumps({"app": self.app.name, "name": self.name, **self._options.settings()})


def _importable(module: str) -> str:
    """Returns the name under which a worker imports a module that this process may have run as a script."""
    if module not in ("__main__", "__mp_main__"):
        return module
    main = sys.modules[module]
    return main.__spec__.name if main.__spec__ else pathlib.Path(getattr(main, "__file__", module)).stem


def _origin(function: Callable[..., Any]) -> tuple[str, object]:
    """Identifies a function even if its module is executed twice."""
    function = function.function if isinstance(function, Task) else function
    return _importable(function.__module__), getattr(function, "__qualname__", function)


def _checked_name(name: str) -> str:
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise ValueError(f"the name {name!r} must have 1 to {NAME_BYTES_MAX} bytes")
    return name
