"""A function that can also be run on workers."""

from __future__ import annotations

import functools
import inspect
import math
import types
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

from .futures import TaskFuture
from .nested import reduce_function

T = TypeVar("T")

if TYPE_CHECKING:
    Exceptions = type[BaseException] | str | Collection[type[BaseException] | str]
else:
    Exceptions = Any  # Python 3.8 cannot evaluate the type above.

# The default of `retries` for a function with `retry_on`. It is Celery's default of `max_retries`.
RETRIES_WITH_RETRY_ON = 3


def class_names(classes: Exceptions | None) -> list[str]:
    """Returns the names under which workers report these exception classes."""
    if classes is None:
        return []
    if isinstance(classes, str) and classes:
        return [classes]
    if isinstance(classes, type) and issubclass(classes, BaseException):
        return [f"{classes.__module__}.{classes.__qualname__}"]
    if isinstance(classes, (tuple, list, set, frozenset)) and None not in classes:
        return sorted({name for each in classes for name in class_names(each)})
    raise TypeError(f"retry_on and dont_retry_on take an exception class or a tuple of them, not {classes!r}")


class TaskOptions(NamedTuple):
    """The options of a task. None selects the service's default."""

    retries: int | None = None
    """The maximum number of retries after an exception."""
    retry_delay: float | None = None
    """The delay before the first retry, in seconds. It doubles with each retry."""
    timeout: float | None = None
    """The time limit, in seconds. By default, there is none."""
    delay: float | None = None
    """The delay before the task may start, in seconds."""
    priority: int | None = None
    """The priority, from -10 to 10. Tasks with a higher priority start earlier."""
    queue: str | None = None
    """The label that a worker must have to run the task."""
    env: Mapping[str, str] | None = None
    """Environment variables that are set while the task runs."""
    concurrency: int | None = None
    """The maximum number of tasks that run at once. All versions of the function share this limit."""
    rate_limit: str | float | None = None
    """How often tasks may start in the whole service, such as "10/s", "100/m" or "5/h". A number is per second."""
    retry_on: Exceptions | None = None
    """Only these exception classes and their subclasses are retried. `retries` then defaults to 3."""
    dont_retry_on: Exceptions | None = None
    """These exception classes and their subclasses are never retried, even if they match `retry_on`."""

    def changed_by(self, other: TaskOptions) -> TaskOptions:
        """Returns these options, overridden by those of `other` that are not None."""
        return self._replace(**{name: value for name, value in other._asdict().items() if value is not None})

    def fields(self) -> dict[str, Any]:
        """Returns the options that belong to a call, as JSON fields."""
        names = ("retries", "retry_delay_s", "timeout_s", "delay_s", "priority")
        fields = {name: value for name, value in zip(names, self) if value is not None}
        if self.retry_on is not None:
            fields["retries"] = fields.get("retries", RETRIES_WITH_RETRY_ON) if class_names(self.retry_on) else 0
        return fields

    def settings(self) -> dict[str, Any]:
        """Returns the options that belong to the function's registration, as JSON fields."""
        env = dict(self.env) if self.env else None
        settings: dict[str, Any] = {"queue": self.queue, "env": env, "concurrency": self.concurrency}
        if self.rate_limit is not None or self.retry_on or self.dont_retry_on:
            settings.update(
                rate_limit=self.rate_limit,
                retry_on=class_names(self.retry_on) or None,
                dont_retry_on=class_names(self.dont_retry_on) or None,
            )
        return {name: value for name, value in settings.items() if value is not None}

    def check(self) -> None:
        """Raises an error for values that JSON cannot represent. The service checks the ranges."""
        rate = self.rate_limit
        if not (rate is None or isinstance(rate, str) or (isinstance(rate, (int, float)) and math.isfinite(rate))):
            raise TypeError(f'rate_limit must be a finite number or a string such as "10/s", not {rate!r}')
        class_names(self.retry_on)
        class_names(self.dont_retry_on)
        for name, value in self._asdict().items():
            if isinstance(value, float) and not math.isfinite(value):
                raise ValueError(f"{name}={value} is not a finite number of seconds")
        env = self.env or {}
        if not isinstance(env, Mapping) or not all(isinstance(each, str) for each in (*env, *env.values())):
            raise TypeError("env must be a dict whose names and values are strings")


class Submitter(Protocol):
    """The methods of `Client` that a `Function` calls. Declaring them here avoids an import cycle."""

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> TaskFuture[T]: ...

    def map(
        self,
        function: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None,
        chunksize: int,
        buffersize: int | None,
        progress: bool,
        name: str | None,
    ) -> Iterator[T]: ...


class Function(Generic[T]):
    """A decorated function. Calling it runs it locally, and `submit` and `map` run it on workers."""

    def __init__(self, client: Submitter, function: Callable[..., T], options: TaskOptions) -> None:
        options.check()
        functools.update_wrapper(self, function)
        self.function = function
        self.task_options = options
        self._client = client
        self._is_member = False

    def __call__(self, /, *args: Any, **kwargs: Any) -> T:
        return self.function(*args, **kwargs)

    def __get__(self, instance: object, owner: type | None = None) -> Function[T]:
        """Binds a decorated method in the same way as Python would bind the undecorated method."""
        bind = getattr(type(self.function), "__get__", None)
        bound = self.function if bind is None else bind(self.function, instance, owner)
        return self if bound is self.function else Function(self._client, bound, self.task_options)

    def __repr__(self) -> str:
        return f"<ringwise function {getattr(self.function, '__qualname__', self.function)}>"

    def __reduce__(self) -> tuple[Any, ...]:
        options = {**self.task_options._asdict(), **self.task_options.settings()}
        return reduce_function(self.function, {name: value for name, value in options.items() if value is not None})

    def submit(self, /, *args: Any, **kwargs: Any) -> TaskFuture[T]:
        """Runs the function on a worker."""
        self._check_bound()
        return self._client.submit(self, *args, **kwargs)

    def map(
        self,
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool = False,
        name: str | None = None,
    ) -> Iterator[T]:
        """Runs the function on workers for each item, like `Client.map`."""
        self._check_bound()
        return self._client.map(
            self, *iterables, timeout=timeout, chunksize=chunksize, buffersize=buffersize, progress=progress, name=name
        )

    def options(
        self,
        *,
        retries: int | None = None,
        retry_delay: float | None = None,
        timeout: float | None = None,
        delay: float | None = None,
        priority: int | None = None,
        queue: str | None = None,
        env: Mapping[str, str] | None = None,
        concurrency: int | None = None,
        rate_limit: str | float | None = None,
        retry_on: Exceptions | None = None,
        dont_retry_on: Exceptions | None = None,
    ) -> Function[T]:
        """Returns the same function with different options, as in `area.options(priority=5).submit(3)`."""
        self._check_bound()
        options = TaskOptions(
            retries, retry_delay, timeout, delay, priority, queue, env, concurrency, rate_limit, retry_on, dont_retry_on
        )
        return Function(self._client, self.function, self.task_options.changed_by(options))

    def __set_name__(self, owner: type, name: str) -> None:
        self._is_member = True

    def _check_bound(self) -> None:
        """Raises TypeError if this function is a class method that has not been bound to its class.

        This happens if `@classmethod` is above `@client.function` in Python 3.8, or in 3.13 and later. In those
        versions, `classmethod` does not call `__get__` on the object that it wraps.
        """
        if self._is_member or not inspect.isfunction(self.function):
            return
        code, (scope, _, name) = self.function.__code__, self.function.__qualname__.rpartition(".")
        if code.co_varnames[: code.co_argcount][:1] == ("cls",) and scope and not scope.endswith("<locals>"):
            raise TypeError(f"put @client.function above @classmethod, or call client.submit({scope}.{name}, ...)")


def unwrapped(function: Callable[..., T]) -> tuple[Callable[..., T], TaskOptions]:
    """Returns the undecorated function, and the options with which it was decorated."""
    if isinstance(function, Function):
        return function.function, function.task_options
    if isinstance(function, types.MethodType) and isinstance(function.__func__, Function):
        return types.MethodType(function.__func__.function, function.__self__), function.__func__.task_options
    return function, TaskOptions()
