"""A call of a task as Celery describes it: `self.request`, and the arguments of the signals for publishing."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping, Sequence
from typing import Any, NoReturn

from . import signals
from .app_settings import DEFAULT_QUEUE

# Celery's limit for `argsrepr` and `kwargsrepr`.
REPR_CHARACTERS_MAX = 1024

# A call carries these headers only if their values differ. All other headers are the application's own.
STANDARD: Mapping[str, Any] = {
    "argsrepr": None,
    "eta": None,
    "expires": None,
    "group": None,
    "group_index": None,
    "ignore_result": None,
    "is_sent_by_name": False,
    "kwargsrepr": None,
    "parent_id": None,
    "periodic_task_name": None,
    "priority": None,
    "root_id": None,
    "routing_key": DEFAULT_QUEUE,
    "timelimit": (None, None),
}


class Request:
    """Describes the running attempt. If the task was called like a plain function, `id` is None.

    Each header of the call is an attribute too.
    """

    def __init__(
        self,
        task: str | None = None,
        id: str | None = None,
        retries: int = 0,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        headers: Mapping[str, Any] | None = None,
        is_eager: bool = False,
    ) -> None:
        self.task, self.id, self.retries, self.is_eager = task, id, retries, is_eager
        self.args, self.kwargs = args, {} if kwargs is None else kwargs
        self.called_directly = id is None
        self._headers = headers or {}

    def __repr__(self) -> str:
        return f"<ringwise request {self.id}>"

    def __getattr__(self, name: str) -> Any:
        if name in vars(self).get("_headers", ()):
            return self._headers[name]
        if name in ("root_id", "correlation_id"):
            return self.id
        if name in ("argsrepr", "kwargsrepr"):
            return _short_repr(tuple(self.args) if name == "argsrepr" else dict(self.kwargs))
        if name in STANDARD:
            return STANDARD[name]
        if name in ("origin", "shadow"):  # These serve only Celery's logs and monitors.
            return None
        advice = "pass the value in apply_async(headers=...)"
        if name in ("callbacks", "chain", "chord", "errbacks"):
            advice = "a task does not know the later steps of its workflow, so pass it an argument instead"
        raise AttributeError(f"a request has no attribute {name}: {advice}")

    def get(self, name: str, default: Any = None) -> Any:
        """Returns an attribute, or `default`."""
        return getattr(self, name, default)

    def _refuse_change(self, _: object) -> NoReturn:
        raise AttributeError("the later steps of a workflow are already submitted: raise Ignore() to skip them")

    # On Celery, a task ends its workflow by clearing these attributes.
    chain = callbacks = chord = property(fset=_refuse_change)

    @property
    def headers(self) -> dict[str, Any] | None:
        """The application's own headers."""
        return {name: value for name, value in self._headers.items() if name not in STANDARD} or None

    @property
    def hostname(self) -> str | None:
        """The name of the worker."""
        return None if self.called_directly else worker_name()

    @property
    def delivery_info(self) -> dict[str, Any]:
        """Has the task's queue as `routing_key`."""
        return {"exchange": "", "routing_key": self.routing_key, "priority": self.priority}


def worker_name() -> str:
    return f"celery@{socket.gethostname()}"


def announce(request: Request) -> dict[str, Any] | None:
    """Sends `before_task_publish`, whose receivers may change the arguments and add headers.

    Returns the arguments of `after_task_publish`, or None if neither signal has a receiver.
    """
    if not (signals.before_task_publish.receivers or signals.after_task_publish.receivers):
        return None
    shown = {name: getattr(request, name) for name in (*STANDARD, "id", "task", "retries")}
    shown.update(lang="py", shadow=None, origin=f"gen{os.getpid()}@{socket.gethostname()}")
    headers = {**shown, **request._headers}
    body = request.args, request.kwargs, dict.fromkeys(("callbacks", "errbacks", "chain", "chord"))
    message = {"sender": request.task, "body": body, "headers": headers, "exchange": ""}
    message["routing_key"] = request.routing_key
    properties = {"correlation_id": request.id, "priority": request.priority}
    signals.before_task_publish.send(**message, properties=properties, declare=[], retry_policy=None)
    request._headers = {**request._headers, **{name: each for name, each in headers.items() if name not in shown}}
    return message


def confirm(message: dict[str, Any] | None) -> None:
    """Sends `after_task_publish` for the value of `announce`."""
    if message:
        signals.after_task_publish.send(**message)


def _short_repr(value: object) -> str:
    try:
        text = repr(value)
    except Exception as error:  # noqa: BLE001 (`__repr__` can run arbitrary code)
        text = f"<unrepresentable: {error!r}>"
    return text if len(text) <= REPR_CHARACTERS_MAX else text[:REPR_CHARACTERS_MAX] + "..."
