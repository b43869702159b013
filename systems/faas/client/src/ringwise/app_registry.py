"""Turns functions and classes into tasks, and keeps them by name."""

from __future__ import annotations

import functools
import pathlib
import sys
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, ChainMap, NoReturn, TypeVar, overload  # noqa: UP035 (for Python 3.8)

from . import app_current
from .app_settings import imported
from .app_task import Task
from .exceptions import NotRegistered

if TYPE_CHECKING:
    from .app import App

T = TypeVar("T")

NAME_BYTES_MAX = 255

_shared_tasks: dict[str, Task[Any]] = {}


class Registry(ChainMap[str, Task[Any]]):
    """`App.tasks`: the application's own tasks, and the shared tasks of the process."""

    def __init__(self, own: dict[str, Task[Any]] | None = None, shared: Any = _shared_tasks) -> None:
        super().__init__(own or {}, shared)

    def __missing__(self, name: str) -> NoReturn:
        raise NotRegistered(name)

    def copy(self) -> Registry:
        return Registry(dict(self), {})

    def register(self, task: Task[Any] | type[Task[Any]]) -> None:
        app_current.get("tasks.register()").register_task(task)

    def unregister(self, task: Task[Any] | str) -> None:
        name = self[task if isinstance(task, str) else task.name].name
        for tasks in self.maps:
            tasks.pop(name, None)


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
    task = new_task(None, function, name, options)
    _shared_tasks[task.name] = task
    return task


def new_task(app: App | None, function: Callable[..., T], name: str | None, options: dict[str, Any]) -> Task[T]:
    owner = app or app_current.latest
    base = imported(options.pop("base", None))
    if base is not None and not (isinstance(base, type) and issubclass(base, Task)):
        raise TypeError(f"base must be a subclass of ringwise.Task, not {base!r}")
    task: Task[T] = Task()
    functools.update_wrapper(task, function)
    task._app, task.function, task._has_own_base = app, function, base is not None
    task.name = checked_name(name or f"{importable(function.__module__)}.{function.__name__}")
    task._rebase(base or (owner.Task if owner else Task))
    others = owner.tasks if owner else _shared_tasks
    if _origin(others.get(task.name, function)) != _origin(function):
        raise ValueError(f"two functions have the task name {task.name}: pass another name=")
    define(task, owner, options)
    return task


def define(task: Task[Any], app: App | None, options: Mapping[str, Any]) -> None:
    task._define(options, is_custom=type(task).__mro__[1] is not Task)
    task._read_parameters()
    if app and app.finalized:
        annotate(task, app.conf.task_annotations)


def annotate(task: Task[Any], annotations: Any) -> None:
    """Applies the setting `task_annotations`: first the entry for the task's name, and then the entry for `*`."""
    sources = [imported(each) for each in (annotations if isinstance(annotations, (list, tuple)) else [annotations])]
    sources = [each() if isinstance(each, type) else each for each in sources]
    for key, method, arguments in (task.name, "annotate", [task]), ("*", "annotate_any", []):
        for source in sources:
            if isinstance(source, Mapping):
                options = source.get(key)
            else:
                options = getattr(source, method, lambda *_: None)(*arguments)
            if options:
                task._define(options, is_custom=False)
                break


def importable(module: str) -> str:
    """Returns the name under which a worker imports a module that this process may have run as a script."""
    if module not in ("__main__", "__mp_main__"):
        return module
    main = sys.modules[module]
    return main.__spec__.name if main.__spec__ else pathlib.Path(getattr(main, "__file__", module)).stem


def checked_name(name: str) -> str:
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise ValueError(f"the name {name!r} must have 1 to {NAME_BYTES_MAX} bytes")
    return name


def _origin(function: Callable[..., Any]) -> tuple[str, object]:
    """Identifies a function even if its module is executed twice."""
    function = vars(function).get("function", function) if isinstance(function, Task) else function
    return importable(function.__module__), getattr(function, "__qualname__", function)
