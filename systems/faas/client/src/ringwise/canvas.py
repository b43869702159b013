"""Signatures, chains, groups and chords, with the names of `celery.canvas`.

A workflow is submitted at once, as a pipeline: each task lists its predecessors as inputs, and the service starts it
when they have succeeded. All calls are checked and pickled before the first is submitted. See app_batches.py.
"""

from __future__ import annotations

import datetime
import uuid
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Dict, NoReturn  # noqa: UP035 (Python 3.8 cannot subscript `dict`)

from . import app_batches, app_current
from .app_group_result import GroupResult
from .app_payload import Input
from .celery_options import arguments_of, refuse_attribute, refuse_option

if TYPE_CHECKING:
    from .app import App
    from .app_task import Call


class _Plan:
    """The calls of a workflow. In the eager mode, each runs when it is added."""

    def __init__(self, is_eager: bool) -> None:
        self.is_eager = is_eager
        self.calls: list[Call] = []

    def value(self, result: Any) -> Any:
        """Returns the argument that passes on the result of a task or a group."""
        if self.is_eager:
            return result.get()
        return [self.value(each) for each in result] if isinstance(result, GroupResult) else Input(result.id)


def _ids(result: Any) -> list[str]:
    return [each for member in result for each in _ids(member)] if isinstance(result, GroupResult) else [result.id]


class Signature(Dict[str, Any]):  # noqa: UP006
    """A call that has not been submitted. As in Celery, it is a dict, so that it can be an argument of a task."""

    def __init__(
        self,
        task: Any,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        options: Mapping[str, Any] | None = None,
        *,
        immutable: bool = False,
        app: App | None = None,
        **more: Any,
    ) -> None:
        args, kwargs = arguments_of(args, kwargs)
        super().__init__(
            task=getattr(task, "name", task), args=args, kwargs=kwargs, options={**(options or {}), **more}
        )
        self.update(subtask_type=None, immutable=immutable)
        self._task, self._app = None if isinstance(task, str) else task, app

    def __getattr__(self, name: str) -> Any:
        return self[name] if name in self else refuse_attribute("a signature", name)

    def __setattr__(self, name: str, value: Any) -> None:
        (self if name in self else vars(self))[name] = value

    def __reduce__(self) -> tuple[Any, ...]:
        return signature, (dict(self),)

    def __repr__(self) -> str:
        return f"<ringwise signature {self.name}>"

    def __or__(self, other: Any) -> Signature:  # type: ignore[override]
        return chain(self, other)

    def __ior__(self, other: Any) -> Signature:  # type: ignore[override]  # noqa: PYI034
        return chain(self, other)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        """Runs the task's function in this process."""
        return self.app.tasks[self.name](*self._arguments(args), **{**self.kwargs, **kwargs})

    @property
    def name(self) -> str:
        return str(self["task"])

    @property
    def id(self) -> str | None:
        """The task's ID, once `freeze` or `set` has chosen it."""
        task_id: str | None = self.options.get("task_id")
        return task_id

    @property
    def app(self) -> App:
        return self._app or (self._task.app if self._task else app_current.get(f"the signature of {self.name}"))

    def clone(
        self, args: Iterable[Any] | None = None, kwargs: Mapping[str, Any] | None = None, **options: Any
    ) -> Signature:
        """Returns a copy whose arguments begin with `args`, unless the signature is immutable."""
        args, kwargs = arguments_of(args, kwargs)
        copy = type(self).__new__(type(self))
        vars(copy).update(vars(self))
        copy.update(self, args=self._arguments(args), options={**self.options, **options})
        copy["kwargs"] = {**self.kwargs, **({} if self.immutable else kwargs)}
        return copy

    def set(self, immutable: bool | None = None, **options: Any) -> Signature:
        """Sets options of `apply_async`, and returns this signature."""
        if immutable is not None:
            self["immutable"] = immutable
        self.options.update(options)
        return self

    def link(self, callback: Signature) -> Signature:
        """Makes `callback` run with this task's result, and returns `callback`."""
        self.options["link"] = [*_listed(self.options.get("link")), callback]
        return callback

    def link_error(self, errback: Signature) -> NoReturn:
        refuse_option("link_error")

    on_error = link_error

    def freeze(self) -> Any:
        """Chooses the task's ID now, and returns its handle."""
        return self.app.AsyncResult(self.options.setdefault("task_id", str(uuid.uuid4())))

    def delay(self, /, *args: Any, **kwargs: Any) -> Any:
        return self.apply_async(args, kwargs)

    def apply_async(
        self, args: Iterable[Any] | None = None, kwargs: Mapping[str, Any] | None = None, **options: Any
    ) -> Any:
        """Submits the tasks, and returns the handle of the last task or group."""
        return self.clone(args, kwargs, **options)._start(self.app._is_eager())

    def apply(self, args: Iterable[Any] | None = None, kwargs: Mapping[str, Any] | None = None, **options: Any) -> Any:
        """Runs the tasks in this process."""
        return self.clone(args, kwargs, **options)._start(True)

    def _start(self, is_eager: bool) -> Any:
        if self.subtask_type is None and self._task and not is_eager and not self.options.get("link"):
            return self._task.apply_async(self.args, self.kwargs, **self.options)  # A base class may override it.
        plan = _Plan(is_eager)
        result = self._add_to(plan, [])
        app_batches.submit(plan.calls)
        return result

    def _arguments(self, leading: Sequence[Any]) -> tuple[Any, ...]:
        return tuple(self.args) if self.immutable else (*leading, *self.args)

    def _add_to(self, plan: _Plan, inputs: list[str]) -> Any:
        """Plans the calls, to run after the tasks `inputs`. Returns the handle of the result."""
        options = dict(self.options)
        callbacks = _listed(options.pop("link", None))
        if callbacks:
            options["ignore_result"] = False
        result = self._add_calls(plan, inputs, options)
        for callback in callbacks if not plan.is_eager or result.successful() else ():
            signature(callback).clone([plan.value(result)])._add_to(plan, _ids(result) or inputs)
        return result

    def _add_calls(self, plan: _Plan, inputs: list[str], options: dict[str, Any]) -> Any:
        task = self._task or self.app._task_named(self.name)
        if plan.is_eager:
            return task.apply(self.args, self.kwargs, **options)
        for name in ("countdown", "expires") if inputs else ():
            if options.get(name) and not isinstance(options[name], datetime.datetime):
                advice = "use eta" if name == "countdown" else "pass a datetime"
                raise ValueError(f"a later step of a workflow cannot have {name} in seconds: {advice} instead")
        plan.calls.append(task._prepare(self.args, self.kwargs, options, inputs))
        return plan.calls[-1].result


class _Workflow(Signature):
    """Several signatures, which are in `kwargs["tasks"]`."""

    def __init__(self, *tasks: Any, app: App | None = None, **options: Any) -> None:
        kind = type(self).__name__
        given = tasks[0] if len(tasks) == 1 and not isinstance(tasks[0], dict) else tasks
        members: list[Signature] = []
        for member in map(signature, given):
            is_part = type(member) is type(self) and kind != "chord" and not (member.args or member.options)
            members += member.tasks if is_part else [member]
        super().__init__(f"celery.{kind}", (), {"tasks": members}, options, app=app)
        self.subtask_type = kind

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self.apply_async(args, kwargs)

    @property
    def tasks(self) -> list[Signature]:
        members: list[Signature] = self.kwargs["tasks"]
        return members

    @property
    def app(self) -> App:
        return self._app or (self.tasks[0].app if self.tasks else app_current.get(self.name))

    def freeze(self) -> NoReturn:
        raise TypeError(f"a {self.subtask_type} cannot be frozen: use the result of apply_async(), or pass it task_id=")

    def _first(self, member: Signature, options: Mapping[str, Any]) -> Signature:
        """Returns a member with the arguments of the whole workflow."""
        kwargs = {name: value for name, value in self.kwargs.items() if name != "tasks"}
        return member.clone(self.args, kwargs, **options)


# These options of a chain or a chord concern its result, and therefore go to its last task. The others go to its first.
_RESULT_OPTIONS = frozenset({"task_id", "ignore_result", "_group"})


class chain(_Workflow):
    """Runs tasks one after the other. Each gets the previous result as its first argument, unless it is immutable."""

    def _add_calls(self, plan: _Plan, inputs: list[str], options: dict[str, Any]) -> Any:
        last = {name: options.pop(name) for name in _RESULT_OPTIONS & options.keys()}
        result = None
        for position, member in enumerate(self.tasks):
            if result is None:
                step = self._first(member, options)
            else:
                step, inputs = member.clone([plan.value(result)]), _ids(result) or inputs
            step.options.update(last if position == len(self.tasks) - 1 else {"ignore_result": False})
            previous, result = result, step._add_to(plan, inputs)
            first = result
            while first.parent is not None:
                first = first.parent
            first.parent, first._follows_group = previous, isinstance(previous, GroupResult)
        return result


class group(_Workflow):
    """Runs tasks in parallel. The result is the list of their results."""

    def _add_to(self, plan: _Plan, inputs: list[str]) -> Any:
        if self.options.get("link"):
            raise TypeError("a group cannot have a link: use chord(group, callback), or link each of its tasks")
        return super()._add_to(plan, inputs)

    def _add_calls(self, plan: _Plan, inputs: list[str], options: dict[str, Any]) -> Any:
        result = GroupResult(str(options.pop("task_id", None) or uuid.uuid4()))
        for index, member in enumerate(self.tasks):
            membership = {"group": result.id, "group_index": index, "group_size": len(self.tasks)}
            result.add(self._first(member, {**options, "_group": membership})._add_to(plan, inputs))
        result._is_stored = not any(isinstance(each, GroupResult) for each in result)
        return result


class chord(_Workflow):
    """Runs `body` with the list of the results of `header`."""

    def __init__(self, header: Any, body: Any = None, app: App | None = None, **options: Any) -> None:
        super().__init__([group(header), *_listed(body)], app=app, **options)

    def __call__(self, body: Any = None, /, **options: Any) -> Any:
        return chord(self.tasks[0], body or self.body, self._app, **self.options).apply_async(self.args, **options)

    @property
    def body(self) -> Signature | None:
        return self.tasks[1] if len(self.tasks) > 1 else None

    def _add_calls(self, plan: _Plan, inputs: list[str], options: dict[str, Any]) -> Any:
        if self.body is None:
            raise TypeError("a chord needs a body: use chord(header, body), or chord(header)(body)")
        return self._first(chain(self.tasks), options)._add_to(plan, inputs)


def signature(task: Any, *args: Any, **kwargs: Any) -> Signature:
    """Returns the `Signature` of a task or its name, or converts a dict back into a signature."""
    if isinstance(task, Signature):
        return task
    if not isinstance(task, Mapping):
        if not isinstance(task, str) and not hasattr(task, "apply_async"):
            raise TypeError(f"{task!r} is not a signature: use task.s(...)")
        return Signature(task, *args, **kwargs)
    kind: Any = {"chain": chain, "group": group, "chord": chord}.get(task.get("subtask_type") or "", Signature)
    found: Signature = kind.__new__(kind)
    Signature.__init__(found, task["task"], task.get("args"), task.get("kwargs"), task.get("options"), **kwargs)
    found.update(subtask_type=task.get("subtask_type"), immutable=bool(task.get("immutable")))
    if isinstance(found, _Workflow):
        found.kwargs["tasks"] = [signature(member) for member in found.tasks]
    return found


subtask = signature


def maybe_signature(task: Any, app: App | None = None) -> Signature | None:
    """Like `signature`, but returns None for None."""
    return None if task is None else signature(task, app=app)


def _listed(signatures: Any) -> list[Any]:
    return [] if signatures is None else list(signatures) if isinstance(signatures, (list, tuple)) else [signatures]
