"""The application mode: tasks are sent by name to the workers of `faas worker --app`, which have the same code."""

from __future__ import annotations

import collections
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
import uuid
from collections.abc import Callable, Iterable, Mapping, MutableMapping
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from . import argument_text, task_ids
from .addresses import Service
from .app_connections import Connections
from .app_eager import EagerWorker, is_on
from .app_periodic import PeriodicTask, checked_schedule
from .app_result import TaskResult
from .app_settings import DEFAULT_QUEUE, Settings, imported, is_setting
from .celery_options import countdown_of
from .client import URL
from .connection import sentence
from .errors import NoServiceError, NotFoundError, PicklingError, ServiceError, TlsError
from .function import TaskOptions
from .next_ids import NextIds
from .pickling import text
from .running import RunningTask

T = TypeVar("T")
Hook = TypeVar("Hook", bound="Callable[[], Any]")

PROTOCOL = 5  # The newest pickle protocol that every supported Python reads.
NAME_BYTES_MAX = 255
OPTIONS = tuple(name for name in TaskOptions._fields if name != "env")

_shared_tasks: dict[str, Task[Any]] = {}
_current_app: App | None = None
_is_current_app_chosen = False


class App:
    """The tasks of an application. It connects on first use, and threads and forked processes may share it.

    Workers with the same `name` share the tasks, and import the modules in `include` to find them. `url` and `token`
    have the same meaning and defaults as for `Client`, and TLS is configured by the variables RINGWISE_TLS_*.
    A request to an unavailable or full service is retried for `outage_timeout` seconds. `timezone` is the default for
    the cron expressions of periodic tasks.

    With `task_always_eager`, every task runs in the calling process, as with `Task.apply`. With
    `task_eager_propagates`, such a call also raises the task's exception. Both are attributes too. While they are None,
    RINGWISE_TASK_ALWAYS_EAGER and RINGWISE_TASK_EAGER_PROPAGATES apply, from Django's settings or else the environment.

    With `show_arguments=False`, the service's page does not show the arguments of failed tasks.
    """

    def __init__(
        self,
        name: str,
        url: str | Iterable[str] | None = None,
        token: str | None = None,
        *,
        include: Iterable[str] = (),
        outage_timeout: float = 5.0,
        timezone: str | None = None,
        task_always_eager: bool | None = None,
        task_eager_propagates: bool | None = None,
        show_arguments: bool = True,
    ) -> None:
        if not outage_timeout > 0:
            raise ValueError("outage_timeout must be a positive number of seconds")
        # Workers of any later release read these six attributes. See app_loader.py and app_slot.py of the worker.
        self.name = _checked_name(_importable(name))
        self.include = [include] if isinstance(include, str) else list(include)
        self.tasks: MutableMapping[str, Task[Any]] = collections.ChainMap({}, _shared_tasks)
        self.periodic_tasks: dict[str, PeriodicTask] = {}
        self.process_hooks: list[Callable[[], object]] = []
        self.task_contexts: list[Callable[[], contextlib.AbstractContextManager[Any]]] = []
        self.conf = Settings({})
        given = {"timezone": timezone, "task_always_eager": task_always_eager}
        given["task_eager_propagates"] = task_eager_propagates
        self.conf.update({name: value for name, value in given.items() if value is not None})
        self._eager = EagerWorker()
        service = Service(url or os.environ.get("RINGWISE_URL") or URL, token or os.environ.get("RINGWISE_TOKEN"))
        self._connections = Connections(service)
        self._next_ids = NextIds()
        self._outage_timeout = outage_timeout
        self._shows_arguments = show_arguments
        self._function_ids: dict[str, str] = {}  # The keys are the bodies of the registrations.
        global _current_app
        if not _is_current_app_chosen:
            _current_app = self

    def __repr__(self) -> str:
        return f"<ringwise.App {self.name}>"

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("an App and its tasks cannot be pickled, because they hold a token")

    if not TYPE_CHECKING:  # Type checkers would otherwise accept any attribute.

        def __getattr__(self, name):
            if name == "timezone" or is_setting(name):
                return self.conf[name]
            raise AttributeError(f"an App has no attribute {name}")

        def __setattr__(self, name, value):
            if (name == "timezone" or is_setting(name)) and not hasattr(type(self), name):
                self.conf[name] = value
            else:
                super().__setattr__(name, value)

    def config_from_object(self, obj: object, *, namespace: str | None = None) -> None:
        """Takes the settings from an object, a mapping, or a name such as "django.conf:settings", at their first use."""
        self.conf._set_source(lambda: imported(obj), namespace)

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
        task = _new_task(self, function, name, options, self.tasks)
        self.tasks[task.name] = task
        return task

    def set_current(self) -> None:
        """Makes this the application to which shared tasks are submitted, even if another is created later."""
        global _current_app, _is_current_app_chosen
        _current_app, _is_current_app_chosen = self, True

    def add_periodic_task(
        self,
        schedule: str | float | datetime.timedelta,
        task: Task[Any] | str,
        args: Iterable[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        *,
        name: str | None = None,
        timezone: str | None = None,
        options: Mapping[str, Any] | None = None,
    ) -> None:
        """Makes the workers submit a task, or the task with this name, at the times of a schedule.

        `schedule` is a cron expression, or an interval in seconds that is counted from 1970. `name` identifies the
        schedule among the workers, and defaults to the task's name. A worker does not start if the schedule is invalid.
        """
        if isinstance(task, Task):
            options = {**task._overrides, **(options or {})}
            task = task.name
        elif not isinstance(task, str):
            raise TypeError(f"a periodic task needs a task or its name, not {task!r}")
        if isinstance(args, (str, bytes)):
            raise TypeError(f"args must be a tuple, as in args=({args!r},)")
        name = name or task
        entry = PeriodicTask(name, checked_schedule(schedule), timezone, task, tuple(args), kwargs or {}, options or {})
        if self.periodic_tasks.setdefault(name, entry) != entry:
            raise ValueError(f"two periodic tasks have the name {name!r}: pass another name=")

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
        task_id = task_ids.parse(task_id)
        if task_id in self._eager.results:
            return self._eager.results[task_id]
        if self._is_eager():
            raise NotFoundError(f"the task {task_id} has not run in this process, which is in the eager mode")
        return TaskResult(task_id, self._connections, self._outage_timeout, is_verified=False)

    def _is_eager(self) -> bool:
        return is_on(self.conf.task_always_eager, "RINGWISE_TASK_ALWAYS_EAGER")

    def _submit(self, registration: str, call: dict[str, Any]) -> None:
        known = self._function_ids.get(registration)
        call["function_id"] = known or self._register(registration)
        status, answer = self._execute(call)
        if known and b"there is no function" in answer:  # The service has evicted it. The status is configurable.
            call["function_id"] = self._register(registration)
            status, answer = self._execute(call)
        if status // 100 != 2 or call["task_id"].encode() not in answer:
            raise ServiceError(f"the service refuses the task: {sentence(status, answer)}")
        self._next_ids.on_response(answer)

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

    def __init__(self, app: App | None, function: Callable[..., T], name: str) -> None:
        functools.update_wrapper(self, function)
        self._app, self.function, self.name = app, function, name
        self._options = TaskOptions()
        self._overrides: dict[str, Any] = {}  # The arguments of `options`.

    @property
    def app(self) -> App:
        """The task's application. For a shared task, it is the current one."""
        app = self._app or _current_app
        if app is None:
            raise RuntimeError(
                f"the shared task {self.name} needs an App: import the module that creates it, for example in the "
                "__init__.py of the project"
            )
        return app

    def __call__(self, /, *args: Any, **kwargs: Any) -> T:
        return self.function(*self._arguments(args), **kwargs)

    run = __call__

    def __repr__(self) -> str:
        return f"<ringwise task {self.name}>"

    def options(self, **options: Any) -> Task[T]:
        """Returns the same task with other options, as in `send.options(priority=5).delay(3)`."""
        task = copy.copy(self)
        task._set_options(options)
        task._overrides = {**self._overrides, **self._translate(options)}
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
        countdown = countdown_of(eta, countdown)
        if countdown is not None:
            options["delay"] = max(countdown, 0)
        task, app = self.options(**options) if options else self, self.app
        if app._is_eager():
            return task.apply(args, kwargs, task_id=task_id)
        registration, call = task._request(app, args, kwargs)
        chosen = app._next_ids.take() if task_id is None else task_ids.parse(task_id)
        app._submit(registration, {**call, "task_id": chosen})
        return TaskResult(chosen, app._connections, app._outage_timeout, is_verified=task_id is None)

    def apply(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        *,
        task_id: str | uuid.UUID | None = None,
        throw: bool | None = None,
    ) -> TaskResult[T]:
        """Runs a call in this process as a worker would, with the hooks and retries, but without delays or time limits.

        If the task fails, `throw` decides whether its exception is raised here. It defaults to `task_eager_propagates`.
        """
        app = self.app
        result = app._eager.run(app, self, task_ids.parse(task_id or uuid.uuid4()), self._payload(args, kwargs))
        if not app._is_eager():  # A long-running process must not accumulate results and tracebacks.
            app._eager.results.pop(result.id, None)
        throw = app.conf.task_eager_propagates if throw is None else throw
        if result.error is not None and is_on(throw, "RINGWISE_TASK_EAGER_PROPAGATES"):
            raise result.error
        return result

    def _payload(self, args: Iterable[Any] | None, kwargs: Mapping[str, Any] | None) -> bytes:
        try:
            return pickle.dumps((tuple(args or ()), dict(kwargs or {})), PROTOCOL)
        except Exception as error:
            raise PicklingError(f"the arguments of {self.name} cannot be pickled: {error}") from error

    def _request(
        self, app: App, args: Iterable[Any] | None, kwargs: Mapping[str, Any] | None
    ) -> tuple[str, dict[str, Any]]:
        """Returns the body of the function's registration, and the fields of a call except for its IDs."""
        if app.name not in self._registrations:
            self._registrations[app.name] = json.dumps({"app": app.name, "name": self.name, **self._settings})
        args, kwargs = tuple(args or ()), dict(kwargs or {})
        payload = self._payload(args, kwargs)
        if app._shows_arguments:
            payload += argument_text.trailer(args, kwargs)
        return self._registrations[app.name], {**self._fields, "payload": text(payload)}

    def _set_options(self, options: dict[str, Any]) -> None:
        options = self._translate(options)
        if unknown := options.keys() - OPTIONS:
            raise TypeError(f"a task has no option {min(unknown)}: the options are {', '.join(OPTIONS)}")
        self._options = self._options.changed_by(TaskOptions(**options))
        self._options.check()
        self._fields = self._options.fields()
        self._settings = self._options.settings()
        if self._options.queue == DEFAULT_QUEUE:  # Every worker that serves this queue also takes tasks without one.
            del self._settings["queue"]
        self._registrations: dict[str, str] = {}  # The keys are the names of applications.


@overload
def shared_task(function: Callable[..., T], *, name: str | None = None, **options: Any) -> Task[T]: ...


@overload
def shared_task(*, name: str | None = None, **options: Any) -> Callable[[Callable[..., T]], Task[T]]: ...


def shared_task(function: Callable[..., Any] | None = None, *, name: str | None = None, **options: Any) -> Any:
    """Like `App.task`, for a module that does not import the application.

    The task belongs to every `App` of the process, and is submitted to the latest one. See `App.set_current`.
    """
    if function is None:
        return functools.partial(shared_task, name=name, **options)
    task = _new_task(None, function, name, options, _current_app.tasks if _current_app else _shared_tasks)
    _shared_tasks[task.name] = task
    return task


def _new_task(
    app: App | None,
    function: Callable[..., T],
    name: str | None,
    options: dict[str, Any],
    others: Mapping[str, Task[Any]],
) -> Task[T]:
    task = Task(app, function, _checked_name(name or f"{_importable(function.__module__)}.{function.__name__}"))
    task._set_options(task._define(options))
    if _origin(others.get(task.name, function)) != _origin(function):
        raise ValueError(f"two functions have the task name {task.name}: pass another name=")
    return task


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
