"""A task of an `App`, and how its calls are checked and submitted."""

from __future__ import annotations

import copy
import datetime
import functools
import importlib
import inspect
import json
import uuid
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from . import app_payload, app_routes, task_ids
from .app_attempt import current
from .app_eager import is_on
from .app_request import Request, announce, confirm
from .app_result import TaskResult
from .app_settings import DEFAULT_QUEUE, seconds_of
from .canvas import Signature
from .celery_options import (
    FOR_CALLS,
    arguments_of,
    call_options,
    countdown_of,
    refuse_attribute,
    seconds_until,
    service_options,
)
from .data import PAYLOAD_BYTES_MAX, Data
from .pickling import text
from .running import RunningTask

if TYPE_CHECKING:
    from .app import App

T = TypeVar("T")

PRIORITY_MAX = 10


class Call(NamedTuple):
    """A call that is ready for submission."""

    app: App
    registration: str
    fields: dict[str, Any]
    result: TaskResult[Any]
    message: dict[str, Any] | None
    data: Data | None

    def submit(self) -> None:
        self.app._submit(self.registration, self.fields, self.data)
        confirm(self.message)


class _Encoded(NamedTuple):
    """The parts of a call that depend only on its options."""

    sources: tuple[object, ...]
    options: dict[str, Any]
    registration: str
    fields: dict[str, Any]
    headers: dict[str, Any]


class Task(RunningTask, Generic[T]):
    """A function of an `App`. Calling it runs it in this process, and `delay` runs it on a worker.

    A subclass can be the `base` of tasks, or can define `run` and be passed to `App.register_task`.
    """

    function: Callable[..., T]
    _has_own_base = False
    _is_stand_in = False  # Whether this object has only the name of a task that another program defines.
    _parameters: inspect.Signature | None = None
    _valid_shape: tuple[object, ...] = ()  # The number of positional arguments and the keywords of the last call.
    _encoded: _Encoded | None = None

    def __call__(self, /, *args: Any, **kwargs: Any) -> T:
        return self.run(*args, **kwargs)

    def run(self, /, *args: Any, **kwargs: Any) -> T:
        """Calls the task's function."""
        return self.function(self, *args, **kwargs) if self.bind else self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<ringwise task {getattr(self, 'name', type(self).__name__)}>"

    if not TYPE_CHECKING:  # Type checkers would otherwise accept any attribute.

        def __getattr__(self, name):
            if hasattr(type(self), name):  # A property of a base class has raised AttributeError.
                return object.__getattribute__(self, name)
            refuse_attribute("a task", name)

    def options(self, **options: Any) -> Task[T]:
        """Returns the same task with other options, as in `send.options(priority=5).delay(3)`."""
        task = copy.copy(self)
        task._overrides = {**self._overrides, **call_options(options)}
        service_options({"soft_time_limit": vars(self).get("soft_time_limit"), **task._overrides})
        return task

    def signature(self, args: Iterable[Any] | None = None, *others: Any, **options: Any) -> Signature:
        """Returns a call that can be submitted later, or can be a part of a chain, group or chord."""
        return Signature(self, args, *others, **options)

    subtask = signature

    def s(self, /, *args: Any, **kwargs: Any) -> Signature:
        """Returns a signature. In a chain, the previous result is inserted before `args`."""
        return Signature(self, args, kwargs)

    def si(self, /, *args: Any, **kwargs: Any) -> Signature:
        """Returns an immutable signature, which gets no further arguments."""
        return Signature(self, args, kwargs, immutable=True)

    def AsyncResult(self, task_id: str | uuid.UUID) -> TaskResult[T]:
        return self.app.AsyncResult(task_id)

    def delay(self, /, *args: Any, **kwargs: Any) -> TaskResult[T]:
        """Submits a call, and returns once the service has stored it. Raises ServiceError or PicklingError otherwise.

        After NoServiceError, the task may still run, because only the response may have been lost.
        """
        return self.apply_async(args, kwargs)

    submit = delay

    def delay_on_commit(self, /, *args: Any, **kwargs: Any) -> None:
        """Submits a call when Django's current transaction commits, and not if it is rolled back."""
        _on_commit(lambda: self.delay(*args, **kwargs))

    def apply_async_on_commit(self, /, *args: Any, **options: Any) -> None:
        """Like `delay_on_commit`, with the arguments of `apply_async`."""
        _on_commit(lambda: self.apply_async(*args, **options))

    def apply_async(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        task_id: str | uuid.UUID | None = None,
        **options: Any,
    ) -> TaskResult[T]:
        """Like `delay`, with options. The task starts after `countdown` seconds, or at the time `eta`.

        `task_id` is a UUID. If the service already has that task, the call changes nothing.
        """
        result: TaskResult[T]
        if options.get("link"):
            result = self.signature(args, kwargs, task_id=task_id, **options)._start(self.app._is_eager())
        elif self.app._is_eager():
            args, kwargs = arguments_of(args, kwargs)
            self._check_arguments(args, kwargs)
            result = self.apply(args, kwargs, task_id=task_id, **options)
        else:
            call = self._prepare(args, kwargs, {**options, "task_id": task_id or None})
            call.submit()
            result = call.result
        return result

    def apply(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        *,
        task_id: str | uuid.UUID | None = None,
        throw: bool | None = None,
        **options: Any,
    ) -> TaskResult[T]:
        """Runs a call in this process as a worker would, with the hooks and retries, but without delays or time limits.

        If the task fails, `throw` decides whether its exception is raised here. It defaults to `task_eager_propagates`.
        """
        app = self.app
        countdown_of(options.pop("eta", None), options.pop("countdown", None))
        task = self.options(**options) if options else self
        request = Request(self.name, task_ids.parse(task_id or uuid.uuid4()), 0, *arguments_of(args, kwargs))
        encoded = task._encode(app, request, {})
        request._headers = {**encoded.headers, **_ancestors()}
        payload = self._payload(request, encoded.options["serializer"] if app._is_eager() else "pickle")
        result = app._eager.run(app, task, str(request.id), payload)
        if not app._is_eager():  # A long-running process must not accumulate results and tracebacks.
            app._eager.results.pop(result.id, None)
        throw = app.conf.task_eager_propagates if throw is None else throw
        if result.failed() and is_on(throw, "RINGWISE_TASK_EAGER_PROPAGATES"):
            result.get()
        return result

    def _prepare(
        self,
        args: Iterable[Any] | None,
        kwargs: Mapping[str, Any] | None,
        options: dict[str, Any],
        inputs: Sequence[str] = (),
    ) -> Call:
        """Checks and pickles a call that runs after the tasks `inputs`, and sends `before_task_publish`."""
        app, task_id = self.app, options.pop("task_id", None)
        countdown = countdown_of(options.pop("eta", None), options.pop("countdown", None))
        chosen = app._next_ids.take() if task_id is None else task_ids.parse(task_id)
        request = Request(self.name, chosen, 0, *arguments_of(args, kwargs))
        self._check_arguments(request.args, request.kwargs)
        encoded = self._encode(app, request, options)
        fields = {**encoded.fields, **_expiry(encoded.options), "task_id": chosen}
        request._headers = {**encoded.headers, **_ancestors()}
        if "expires_s" in fields:
            request._headers["expires"] = _time_in(fields["expires_s"])
        if countdown is not None:
            fields.update(service_options({"delay": max(countdown, 0)}).fields())
            request._headers["eta"] = _time_in(countdown)
        if inputs:
            fields["inputs"] = inputs
        message = announce(request)
        payload, data = self._payload(request, encoded.options["serializer"], inputs), None
        if len(payload) > PAYLOAD_BYTES_MAX:
            payload, data = app_payload.detached(payload)
            fields["data"] = [data.sha256]
        fields["payload"] = text(payload)
        result: TaskResult[T] = TaskResult._of_call(app, chosen, is_verified=task_id is None)
        result.ignored = bool(encoded.options.get("ignore_result"))
        return Call(app, encoded.registration, fields, result, message, data)

    def _request(
        self, app: App, args: Iterable[Any] | None, kwargs: Mapping[str, Any] | None, periodic_name: str
    ) -> dict[str, Any]:
        """Returns a periodic call for the worker's `schedule.rs`. The worker needs `headers` to replace the arguments."""
        request = Request(self.name, None, 0, *arguments_of(args, kwargs))
        encoded = self._encode(app, request, {})
        request._headers = {**encoded.headers, "periodic_task_name": periodic_name}
        if isinstance(encoded.options.get("expires"), (datetime.datetime, str)):
            raise TypeError(f"the periodic task {periodic_name!r} needs its option expires as a number of seconds")
        payload = self._payload(request, encoded.options["serializer"])
        call = {**encoded.fields, **_expiry(encoded.options), "payload": text(payload)}
        headers = json.loads(json.dumps(encoded.headers, default=str))
        return {"registration": encoded.registration, "call": call, "headers": headers}

    def _encode(self, app: App, request: Request, given: Mapping[str, Any]) -> _Encoded:
        """Merges the options. The call's override the task's, which override the routes and then the settings."""
        app.finalize()
        conf, last = app.conf, self._encoded
        routed = (
            app_routes.route(conf.task_routes, self, request.args, request.kwargs, given) if conf.task_routes else {}
        )
        sources = app, conf._version, self._overrides, routed, given
        if last and last.sources == sources and "headers" not in last.options:
            return last
        options = {"queue": conf.task_default_queue, "priority": conf.task_default_priority}
        options.update(call_options(routed))
        options.update([(name, value) for name in FOR_CALLS if (value := getattr(self, name)) is not None])
        options.update(self._own_options)
        options.update(self._overrides)
        options.update(call_options(given))
        service = service_options(options)
        if service.priority and app._prefers_low_priorities():
            if abs(service.priority) > PRIORITY_MAX:  # The service's error would name the negated value.
                raise ValueError(f"priority must be at most {PRIORITY_MAX}, not {service.priority}")
            service = service._replace(priority=-service.priority)
        settings = service.settings()
        if service.queue == DEFAULT_QUEUE:  # Every worker that serves this queue also takes tasks without one.
            del settings["queue"]
        registration = json.dumps({"app": app.name, "name": self.name, **settings})
        fields = {**service.fields(), **options.get("_group", {})}
        if options.get("ignore_result"):
            fields["ignore_result"] = True
        encoded = self._encoded = _Encoded(
            sources, options, registration, fields, self._headers(options, service.queue)
        )
        return encoded

    def _headers(self, options: Mapping[str, Any], queue: str | None) -> dict[str, Any]:
        headers = {name: options[name] for name in ("argsrepr", "kwargsrepr", "priority") if options.get(name)}
        if queue != DEFAULT_QUEUE:
            headers["routing_key"] = queue
        if any(limits := (options.get("time_limit"), options.get("soft_time_limit"))):
            headers["timelimit"] = limits
        if options.get("ignore_result") != self.ignore_result or self._is_stand_in:
            headers["ignore_result"] = options.get("ignore_result")
        if "_group" in options:
            headers.update(group=options["_group"]["group"], group_index=options["_group"]["group_index"])
        if self._is_stand_in:
            headers["is_sent_by_name"] = sorted(options)
        return {**options.get("headers", {}), **headers}

    def _check_arguments(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        shape = len(args), *kwargs
        if shape != self._valid_shape and self._parameters is not None and self.typing:
            try:
                self._parameters.bind(*args, **kwargs)
            except TypeError as error:
                raise TypeError(f"{self.name}(): {error}") from None
            self._valid_shape = shape

    def _read_parameters(self) -> None:
        """Reads the parameters of the outermost wrapper, because a decorator may supply some of the arguments."""
        if inspect.isfunction(function := vars(self).get("function")):
            bound = functools.partial(function, self) if self.bind else function
            try:
                self._parameters = inspect.signature(bound, follow_wrapped=False)
            except (NameError, ValueError):  # Since Python 3.14, reading an annotation may fail.
                self._parameters = None

    def _rebase(self, base: type[Task[Any]]) -> None:
        """Makes a decorated function an instance of `base`. An application may get its base after its tasks."""
        self.__class__ = type(getattr(self.function, "__name__", "task"), (base,), {"run": Task.run})
        base.__init__(self)


def _ancestors() -> dict[str, Any]:
    attempt = current()
    return {"parent_id": attempt.request.id, "root_id": attempt.request.root_id} if attempt else {}


def _expiry(options: Mapping[str, Any]) -> dict[str, float]:
    expires = options.get("expires")
    if isinstance(expires, (datetime.datetime, str)):
        return {"expires_s": max(seconds_until("expires", expires), 0)}
    return {} if expires is None else {"expires_s": max(seconds_of(expires), 0)}


def _time_in(seconds: float) -> str:
    now = datetime.datetime.now(datetime.timezone.utc)  # noqa: UP017 (for Python 3.8)
    return (now + datetime.timedelta(seconds=max(seconds, 0))).isoformat()


def _on_commit(submit: Callable[[], object]) -> None:
    importlib.import_module("django.db.transaction").on_commit(submit)
