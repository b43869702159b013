"""The signals of an application, with the names and the arguments of `celery.signals`."""

from __future__ import annotations

import logging
from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

if TYPE_CHECKING:
    Receiver = Callable[..., Any]

_MISSING = {
    "beat_embedded_init": "use worker_init, because there is no separate process for periodic tasks",
    "beat_init": "use worker_init, because there is no separate process for periodic tasks",
    "heartbeat_sent": "check the worker with app.control.ping()",
    "task_internal_error": "add a handler to the logger ringwise.task",
    "task_received": "use task_prerun",
    "task_rejected": "use task_postrun, whose state is then REJECTED",
    "task_revoked": "run the code where you call revoke(), because no process starts a revoked task",
    "task_sent": "use after_task_publish",
    "task_unknown": "watch the service's log, because such a task waits for a worker that knows it",
    "worker_before_create_process": "use worker_init or worker_process_init",
    "worker_shutting_down": "use worker_shutdown",
}


class _Connection(NamedTuple):
    key: Hashable
    sender: object
    receiver: Receiver


class Signal:
    """Calls its receivers in the order of their connection. An exception of a receiver is logged, and has no effect."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.receivers: list[_Connection] = []  # The list is replaced instead of changed, so `send` needs no lock.

    def __repr__(self) -> str:
        return f"<ringwise signal {self.name}>"

    def connect(
        self, receiver: Receiver | None = None, sender: object = None, weak: bool = True, dispatch_uid: Hashable = None
    ) -> Any:
        """Connects `receiver(sender, signal, **arguments)` until `disconnect`. It also works as a decorator."""
        if receiver is None:
            return lambda function: self.connect(function, sender, weak, dispatch_uid)
        key, sender = dispatch_uid or receiver, _identity(sender)
        if all((each.key, each.sender) != (key, sender) for each in self.receivers):
            self.receivers = [*self.receivers, _Connection(key, sender, receiver)]
        return receiver

    def disconnect(
        self, receiver: Receiver | None = None, sender: object = None, dispatch_uid: Hashable = None
    ) -> bool:
        """Returns whether the receiver was connected."""
        before, wanted = self.receivers, (dispatch_uid or receiver, _identity(sender))
        self.receivers = [each for each in before if (each.key, each.sender) != wanted]
        return len(self.receivers) < len(before)

    def send(self, sender: object, **arguments: Any) -> list[tuple[Receiver, Any]]:
        """Returns each receiver with its value or its exception."""
        responses = []
        for _, wanted, receiver in self.receivers:
            if wanted is None or wanted == _identity(sender):
                try:
                    response = receiver(signal=self, sender=sender, **arguments)
                except Exception as error:
                    logging.getLogger("ringwise.task").exception("The receiver %r of %s failed", receiver, self.name)
                    response = error
                responses.append((receiver, response))
        return responses


def _identity(sender: object) -> object:
    """Identifies a task by its name, which the copies of `Task.options` share."""
    return getattr(sender, "name", sender) if hasattr(sender, "apply_async") else sender


before_task_publish = Signal("before_task_publish")
after_task_publish = Signal("after_task_publish")
task_prerun = Signal("task_prerun")
task_success = Signal("task_success")
task_retry = Signal("task_retry")
task_failure = Signal("task_failure")
task_postrun = Signal("task_postrun")
celeryd_init = Signal("celeryd_init")
worker_init = Signal("worker_init")
setup_logging = Signal("setup_logging")
after_setup_logger = Signal("after_setup_logger")
after_setup_task_logger = Signal("after_setup_task_logger")
celeryd_after_setup = Signal("celeryd_after_setup")
worker_ready = Signal("worker_ready")
worker_process_init = Signal("worker_process_init")
worker_process_shutdown = Signal("worker_process_shutdown")
worker_shutdown = Signal("worker_shutdown")


def __getattr__(name: str) -> NoReturn:
    if name in _MISSING:  # `from ringwise.signals import NAME` would discard the message of an AttributeError.
        raise ImportError(f"faas has no signal {name}: {_MISSING[name]}")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
