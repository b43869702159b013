"""The application mode: tasks are sent by name to the workers of `faas worker --app`, which have the same code."""

from __future__ import annotations

import contextlib
import datetime
import functools
import importlib
import json
import os
import uuid
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar, overload

from . import app_current, app_periodic, app_task, canvas, celery_package, task_ids
from .addresses import Service
from .app_connections import Connections
from .app_control import Control
from .app_django_results import DjangoResults
from .app_eager import EagerWorker, is_on
from .app_group_result import GroupResult
from .app_registry import Registry, annotate, checked_name, define, importable, new_task
from .app_result import TaskResult
from .app_schedules import Schedules
from .app_settings import DJANGO_RESULTS, Settings, django_settings, imported, is_setting
from .app_worker import Worker
from .celery_options import refuse_attribute
from .client import URL
from .connection import sentence
from .data import Data, upload
from .errors import ImproperlyConfigured, NoServiceError, NotFoundError, ServiceError, TlsError
from .next_ids import NextIds
from .running import current_task
from .signals import Signal

T = TypeVar("T")
Hook = TypeVar("Hook", bound="Callable[[], Any]")

# The arguments of Celery's class that are settings under another name, and those that have no effect here.
_ARGUMENTS = {"broker": "broker_url", "backend": "result_backend"}
_HARMLESS_ARGUMENTS = frozenset({"autofinalize", "fixups"})


class App:
    """The tasks of an application. It connects on first use, and threads and forked processes may share it.

    Workers with the same `name` share the tasks, and import the modules in `include` to find them. `url` and `token`
    have the same meaning and defaults as for `Client`, and TLS is configured by the variables RINGWISE_TLS_*.
    A request to an unavailable or full service is retried for `outage_timeout` seconds. `timezone` is the default for
    the cron expressions of periodic tasks.

    With `task_always_eager`, every task runs in the calling process, as with `Task.apply`. With
    `task_eager_propagates`, such a call also raises the task's exception. Both are attributes too. While they are None,
    RINGWISE_TASK_ALWAYS_EAGER and RINGWISE_TASK_EAGER_PROPAGATES apply, from Django's settings or else the environment.

    Any other argument is a setting of `conf`. With `show_arguments=True`, the service's page shows the arguments
    of failed tasks, including any passwords.
    """

    GroupResult = GroupResult
    current_task = current_worker_task = current_task
    _defaults: ClassVar[Mapping[str, Any]] = {}
    _is_celery = False  # See the class `Celery`.

    def __init__(
        self,
        name: str,
        url: str | Iterable[str] | None = None,
        token: str | None = None,
        *,
        include: Iterable[str] | None = (),
        outage_timeout: float = 5.0,
        show_arguments: bool = False,
        task_cls: type[app_task.Task[Any]] | str = app_task.Task,
        config_source: object = None,
        namespace: str | None = None,
        set_as_current: bool = True,
        **settings: Any,
    ) -> None:
        if not outage_timeout > 0:
            raise ValueError("outage_timeout must be a positive number of seconds")
        # Workers of any later release read these attributes and `periodic_tasks`. See app_loader.py and app_slot.py.
        self.name = self.main = checked_name(importable(name))
        self.include = [include] if isinstance(include, str) else list(include or ())
        self.tasks = Registry()
        self.schedules = Schedules(self)
        self.process_hooks: list[Callable[[], object]] = []
        self.task_contexts: list[Callable[[], contextlib.AbstractContextManager[Any]]] = []
        self._worker = Worker(self)
        self.conf, self.namespace, self.finalized = Settings(self._defaults), namespace, False
        self.on_configure, self.on_after_configure = Signal("on_configure"), Signal("on_after_configure")
        self.on_after_finalize = Signal("on_after_finalize")
        self._configure(config_source, settings)
        self._periodic_tasks: dict[str, app_periodic.PeriodicTask] = {}
        self._discoveries: list[Callable[[], None]] = []
        self._sent_names: set[str] = set()
        self._results: DjangoResults | None = None
        self._eager = EagerWorker()
        url, token = url or os.environ.get("RINGWISE_URL"), token or os.environ.get("RINGWISE_TOKEN")
        self._has_url_and_token = bool(url and token)
        self._connections = Connections(Service(url or URL, token))
        self._next_ids = NextIds()
        self._outage_timeout = outage_timeout
        self.control = Control(self.name, self._connections, outage_timeout)
        self._shows_arguments = show_arguments
        self._function_ids: dict[str, str] = {}  # The keys are the bodies of the registrations.
        if set_as_current and not app_current.is_chosen:
            app_current.latest = self
        self.Task = imported(task_cls)

    def __repr__(self) -> str:
        return f"<ringwise.App {self.name}>"

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("an App and its tasks cannot be pickled, because they hold a token")

    if not TYPE_CHECKING:  # Type checkers would otherwise accept any attribute.

        def __getattr__(self, name):
            if name == "timezone" or is_setting(name):
                return self.conf[name]
            refuse_attribute("an App", name)

        def __setattr__(self, name, value):
            if (name == "timezone" or is_setting(name)) and not hasattr(type(self), name):
                self.conf[name] = value
            else:
                super().__setattr__(name, value)

    @property
    def Task(self) -> type[app_task.Task[Any]]:
        """The class of the tasks without a `base`. Assigning a subclass also changes the tasks that already exist."""
        return self._task_class

    @Task.setter
    def Task(self, base: type[app_task.Task[Any]]) -> None:
        self._task_class = base
        for task in self.tasks.values():
            if (task._app or app_current.latest) is self and not task._has_own_base and type(task).__base__ is not base:
                task._rebase(base)
                task._check_definition()

    def config_from_object(
        self, obj: object, silent: bool = False, force: bool = False, namespace: str | None = None
    ) -> None:
        """Takes the settings from an object, a mapping, or a name such as "django.conf:settings", when first needed.

        With `silent`, a module that cannot be imported gives no settings.
        """

        def load() -> object:
            with contextlib.suppress(*[ImportError] * silent):
                return imported(obj)
            return {}

        self.namespace = namespace or self.namespace
        self.conf._set_source(load, self.namespace)
        celery_package.connect(self)
        if force or self.finalized:
            self.conf._check_all()

    def config_from_envvar(self, variable_name: str, silent: bool = False, force: bool = False) -> None:
        """Like `config_from_object`, with the name in an environment variable."""
        if os.environ.get(variable_name):
            self.config_from_object(os.environ[variable_name], silent, force)
        elif not silent:
            raise ImproperlyConfigured(f"the variable {variable_name} must name the module of the settings")

    def autodiscover_tasks(
        self,
        packages: Iterable[str] | Callable[[], Iterable[str]] | None = None,
        related_name: str | None = "tasks",
        force: bool = False,
    ) -> None:
        """Makes workers import the module `related_name` of each package, by default of Django's installed apps.

        With `force`, this process imports them at once.
        """

        def discover() -> None:
            names = packages() if callable(packages) else packages
            if not names and django_settings():
                names = [config.name for config in imported("django.apps:apps").get_app_configs()]
            for package in [names] if isinstance(names, str) else names or ():
                _import_related(package, related_name)

        self._discoveries.append(discover)
        if force:
            discover()

    def finalize(self) -> None:
        """Checks and applies the settings. The first call of a task does this, and so does the start of a worker."""
        if self.finalized:
            return
        self.conf._check_all()
        self.finalized = True
        if self._is_celery:
            celery_package.connect(self)
        self.on_configure.send(self)
        self.on_after_configure.send(self, source=self.conf)
        for task in self.tasks.values() if self.conf.task_annotations else ():
            annotate(task, self.conf.task_annotations)
        self.on_after_finalize.send(self)

    @overload
    def task(self, function: Callable[..., T], *, name: str | None = None, **options: Any) -> app_task.Task[T]: ...

    @overload
    def task(self, *, name: str | None = None, **options: Any) -> Callable[[Callable[..., T]], app_task.Task[T]]: ...

    def task(self, function: Callable[..., Any] | None = None, *, name: str | None = None, **options: Any) -> Any:
        """Registers a function as `name`, by default MODULE.FUNCTION.

        It takes all `TaskOptions` except `env`, and Celery's options, such as `bind`, `base` and `soft_time_limit`.
        """
        if function is None:
            return functools.partial(self.task, name=name, **options)
        task = new_task(self, function, name, options)
        self.tasks[task.name] = task
        return task

    def register_task(self, task: app_task.Task[T] | type[app_task.Task[T]], **options: Any) -> app_task.Task[T]:
        """Registers a subclass of `Task` that defines `run`, or an instance of one."""
        task = task() if isinstance(task, type) else task
        kind = type(task)
        task.name = checked_name(getattr(task, "name", None) or f"{importable(kind.__module__)}.{kind.__name__}")
        task._app, task._has_own_base = self, True
        define(task, self, options)
        self.tasks[task.name] = task
        return task

    def send_task(
        self, name: str, args: Iterable[Any] | None = None, kwargs: Mapping[str, Any] | None = None, **options: Any
    ) -> TaskResult[Any]:
        """Submits a task by its name, which only the workers need to know. It takes the options of `apply_async`."""
        return self._task_named(name).apply_async(args, kwargs, **options)

    def signature(self, task: Any, *args: Any, **options: Any) -> canvas.Signature:
        """Returns the signature of a task or its name."""
        return canvas.signature(task, *args, **{**options, "app": self})

    def set_current(self) -> None:
        """Makes this the application to which shared tasks are submitted, even if another is created later."""
        app_current.latest, app_current.is_chosen = self, True
        self.Task = self.Task

    set_default = set_current

    def now(self) -> datetime.datetime:
        return datetime.datetime.now(datetime.timezone.utc)  # noqa: UP017 (for Python 3.8)

    def add_periodic_task(
        self,
        schedule: Any,
        task: app_task.Task[Any] | canvas.Signature | str,
        args: Iterable[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        name: str | None = None,
        *,
        timezone: str | None = None,
        starts_at: datetime.datetime | None = None,
        expires_at: datetime.datetime | None = None,
        options: Mapping[str, Any] | None = None,
        **more_options: Any,
    ) -> str:
        """Makes the workers submit a task, the task with this name, or a signature at the times of a schedule.

        `schedule` is a cron expression, a `crontab`, or an interval. Returns `name`, which identifies the schedule and
        defaults to the task's name. A worker does not start if the schedule is invalid.
        """
        times = {"timezone": timezone, "starts_at": starts_at, "expires_at": expires_at}
        entry = app_periodic.define(schedule, task, args, kwargs, name, {**(options or {}), **more_options}, **times)
        if self._periodic_tasks.setdefault(entry.name, entry) != entry:
            raise ValueError(f"two periodic tasks have the name {entry.name!r}: pass another name=")
        return entry.name

    @property
    def periodic_tasks(self) -> dict[str, app_periodic.PeriodicTask]:
        """The schedules in the code: those of `add_periodic_task`, and those of the setting `beat_schedule`."""
        return {**app_periodic.from_settings(self.conf.beat_schedule or {}), **self._periodic_tasks}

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
        return TaskResult._of_call(self, task_id, is_verified=False)

    def AsyncResult(self, task_id: str | uuid.UUID) -> TaskResult[Any]:
        """Like `result`, but as in Celery, the state of an unknown task is PENDING."""
        return TaskResult(task_id, app=self)

    def _configure(self, source: object, settings: Mapping[str, Any]) -> None:
        if source is not None:
            self.config_from_object(source)
        for name, value in settings.items():
            name = _ARGUMENTS.get(name, name)
            if not (name in _HARMLESS_ARGUMENTS or name in self.conf._defaults or is_setting(name)):
                raise TypeError(f"an App has no argument {name}: use app.conf for settings, and signals for hooks")
            if value is not None:
                self.conf[name] = value

    def _import_tasks(self) -> None:
        for names in self.conf.imports, self.conf.include:
            for name in [names] if isinstance(names, str) else names:
                importlib.import_module(name)
        for discover in self._discoveries:
            discover()

    def _task_named(self, name: str) -> app_task.Task[Any]:
        """Returns the task, or a stand-in for a task that only the workers have."""
        if name in self.tasks and self.tasks[name].app is self:
            return self.tasks[name]
        if self._is_eager():
            self._import_tasks()
            return self.tasks[name]
        if name not in self._sent_names:
            self.control._check_owner(name)
            self._sent_names.add(name)
        task: app_task.Task[Any] = app_task.Task()
        task._app, task.name, task._is_stand_in = self, checked_name(name), True
        return task

    def _django_results(self) -> DjangoResults | None:
        if self._results is None and self.conf.result_backend == DJANGO_RESULTS:
            self._results = DjangoResults(self.conf)
        return self._results

    def _prefers_low_priorities(self) -> bool:
        broker = os.environ.get("CELERY_BROKER_URL") or self.conf.broker_url
        return self._is_celery and str(broker).startswith(("redis", "sentinel"))

    def _is_eager(self) -> bool:
        return is_on(self.conf.task_always_eager, "RINGWISE_TASK_ALWAYS_EAGER")

    def _submit(self, registration: str, call: dict[str, Any], data: Data | None = None) -> None:
        known = self._function_ids.get(registration)
        call["function_id"] = known or self._register(registration)
        if data:
            self._upload(data)
        status, answer = self._execute(call)
        if known and b"there is no function" in answer:  # The service has evicted it. The status is configurable.
            call["function_id"] = self._register(registration)
            status, answer = self._execute(call)
        if status // 100 != 2 or call["task_id"].encode() not in answer:
            raise ServiceError(f"the service refuses the task: {sentence(status, answer)}")
        self._next_ids.on_response(answer)

    def _upload(self, data: Data) -> None:
        seconds = self._outage_timeout
        with self._connections.borrow() as connection:
            upload([data.sha256], {data.sha256: data}, connection, away_max=seconds, room_max=seconds)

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


class Celery(App):
    """An `App` with the arguments and the defaults of Celery's class, so that a project changes only its imports.

    Values are converted as by JSON, retries are not logged as errors, and with a Redis broker in the settings, the
    lowest priority runs first. The service is that of RINGWISE_URL.
    """

    _defaults: ClassVar[Mapping[str, Any]] = {"task_serializer": "json", "result_serializer": "json"}
    _is_celery = True

    def __init__(self, main: str | None = None, **options: Any) -> None:
        super().__init__(main or "celery", **options)


def _import_related(package: str, related_name: str | None) -> None:
    importlib.import_module(package)
    try:
        importlib.import_module(f"{package}.{related_name}" if related_name else package)
    except ModuleNotFoundError as error:
        if error.name != f"{package}.{related_name}":  # The module exists, but one of its imports has failed.
            raise
