"""The methods of a running task: its request, its retries, its progress and its hooks, under Celery's names.

Workers of any later release use `_attempt`, `_encode_progress`, `soft_time_limit` and `SoftTimeLimitExceeded`.
"""

from __future__ import annotations

import datetime
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from . import app_current, app_payload, app_progress, argument_text
from .app_attempt import BY_ID, Attempt, current, matches
from .app_request import Request, announce, confirm
from .celery_options import HARMLESS, CeleryOptions, arguments_of, check_seconds, countdown_of, service_options
from .errors import MaxRetriesExceededError, NoServiceError, Retry, SoftTimeLimitExceeded

if TYPE_CHECKING:
    from .app import App


class RunningTask(CeleryOptions):
    """The methods of a `Task` that its own function and its worker use."""

    MaxRetriesExceededError = MaxRetriesExceededError
    OperationalError = NoServiceError
    SoftTimeLimitExceeded = SoftTimeLimitExceeded
    _encode_progress = staticmethod(app_progress.encode)
    name: str
    _app: App | None = None
    _overrides: Mapping[str, Any] = {}  # The arguments of `Task.options`.

    @property
    def app(self) -> App:
        """The task's application. For a shared task, it is the current one."""
        return self._app or app_current.get(f"the shared task {self.name}")

    @property
    def request(self) -> Request:
        """The running attempt of this task, with `id`, `retries`, `args`, `kwargs` and `called_directly`."""
        attempt = self._own_attempt()
        return attempt.request if attempt else Request()

    def before_start(self, task_id: Any, args: Any, kwargs: Any) -> None:
        """Runs before each attempt. If it raises an exception, the attempt fails."""

    def on_success(self, retval: Any, task_id: Any, args: Any, kwargs: Any) -> None:
        """Runs after the task has returned."""

    def on_retry(self, exc: Any, task_id: Any, args: Any, kwargs: Any, einfo: Any) -> None:
        """Runs after an attempt that will be retried."""

    def on_failure(self, exc: Any, task_id: Any, args: Any, kwargs: Any, einfo: Any) -> None:
        """Runs after the task has raised an exception that will not be retried."""

    def after_return(self, status: str, retval: Any, task_id: Any, args: Any, kwargs: Any, einfo: Any) -> None:
        """Runs after `on_success` and after `on_failure`."""

    def retry(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        exc: BaseException | None = None,
        throw: bool = True,
        eta: datetime.datetime | None = None,
        countdown: float | None = None,
        max_retries: int | None = None,
        **others: Any,
    ) -> Retry:
        """Raises `Retry`, after which the task runs again with the same ID, and with its arguments as they are now.

        It runs after `countdown` seconds, at the time `eta`, or else after `default_retry_delay`. If the task has had
        `max_retries` retries, this raises `exc` instead, or MaxRetriesExceededError if there is no `exc`.
        """
        if changed := others.keys() - HARMLESS:
            raise TypeError(f"retry() cannot change {min(changed)}: submit a new task with apply_async() instead")
        countdown = countdown_of(eta, countdown)
        countdown = self.default_retry_delay if countdown is None else max(countdown, 0)
        check_seconds("countdown", countdown)
        attempt = self._own_attempt()
        if attempt is None:
            raise exc or Retry(None, countdown)
        if max_retries is not None:
            attempt.max_retries = max_retries
        limit = self.max_retries if max_retries is None else max_retries
        request = attempt.request
        if limit is not None and request.retries >= limit:
            raise exc or MaxRetriesExceededError(f"{self.name}[{request.id}] has had {request.retries} retries")
        arguments = arguments_of(request.args if args is None else args, request.kwargs if kwargs is None else kwargs)
        following = Request(self.name, request.id, request.retries + 1, *arguments, request._headers)
        message = None if request.is_eager else announce(following)
        attempt.retry_payload = self._payload(following, self.serializer)
        confirm(message)
        attempt.retry = Retry(exc, countdown)
        if throw:
            raise attempt.retry
        return attempt.retry

    def update_state(self, task_id: str | None = None, state: str | None = None, meta: Any = None) -> None:
        """Publishes the progress of the running attempt, which callers read as `state` and `info` of its result.

        Only another thread of the task needs to pass `task_id`. The call has no effect in a task that was called like a
        plain function.
        """
        attempt = BY_ID.get(task_id) if task_id else self._own_attempt()
        if attempt:
            attempt.update_state(str(state or "RUNNING"), meta)
        elif task_id:
            raise ValueError(
                f"update_state() cannot change the task {task_id}, which is not running in this process: "
                "omit task_id, or keep that state in your database"
            )

    def _attempt(
        self,
        task_id: str,
        retries: int,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        on_progress: Callable[[str, Any], object],
        is_eager: bool = False,
    ) -> Attempt:
        """`on_progress` receives each state and its `meta`."""
        headers = app_payload.headers_of(kwargs)
        args = list(args) if self.serializer == "json" else args
        request = Request(self.name, task_id, retries, args, dict(kwargs) if headers else kwargs, headers, is_eager)
        return Attempt(self, request, on_progress)

    def _payload(self, request: Request, serializer: str, inputs: Sequence[str] = ()) -> bytes:
        args, kwargs = request.args, request.kwargs
        if serializer == "json":
            args, kwargs = app_payload.as_json([args, kwargs])
        payload = app_payload.dumps(self.name, args, kwargs, request._headers, inputs)
        if self.app._shows_arguments and not request._headers.keys() & {"argsrepr", "kwargsrepr"}:
            payload += argument_text.trailer(args, kwargs)
        return payload

    def _own_attempt(self) -> Attempt | None:
        attempt = current()
        return attempt if attempt and attempt.task.name == self.name else None

    def _service_retries(self, retries: int, error: BaseException) -> bool:
        """Whether `retries`, `retry_on` and `dont_retry_on` allow another attempt."""
        options = service_options({**self._own_options, **self._overrides})
        return retries < options.fields().get("retries", 0) and matches(error, options.retry_on, options.dont_retry_on)

    def _retry_automatically(self, error: BaseException, max_retries: int | None) -> None:
        if isinstance(error, self.dont_autoretry_for):
            return
        options = dict(self.retry_kwargs)
        if max_retries is not None:
            options["max_retries"] = max_retries
        if self.retry_backoff:
            seconds = int(min(max(1, int(self.retry_backoff)) << self.request.retries, self.retry_backoff_max))
            options["countdown"] = random.randint(0, seconds) if self.retry_jitter else seconds
        raise self.retry(exc=error, **options)


class CurrentTask:
    """Stands for the task that is running in this thread or coroutine. It is false if there is none."""

    def __bool__(self) -> bool:
        return current() is not None

    def __getattr__(self, name: str) -> Any:
        attempt = None if name.startswith("_") else current()
        if attempt is None:
            raise AttributeError(f"current_task has no {name}, because no task is running")
        return getattr(attempt.task, name)


current_task = CurrentTask()
