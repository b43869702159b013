"""A submitted function call: the object that is queued for sending, and its JSON form for the service."""

from __future__ import annotations

from typing import Any

from .errors import RemoteError
from .futures import TaskFuture
from .outcomes import fail
from .pickling import PickledCall, PickledFunction, text


class Call:
    """A submitted call, from queueing until its result arrives. `fields` are its options, as JSON fields."""

    __slots__ = ("fields", "function", "future", "pickled", "sends", "size")

    def __init__(
        self, future: TaskFuture[Any], function: PickledFunction, pickled: PickledCall, fields: dict[str, Any]
    ) -> None:
        self.future, self.function, self.fields = future, function, fields
        self.pickled: PickledCall | None = pickled
        self.size = pickled.size
        self.sends = 0

    def task(self) -> dict[str, Any]:
        """Returns the JSON object that describes the call to the service."""
        assert self.pickled is not None
        task = {
            "task_id": self.future._id,
            "function_id": self.function.function_id,
            "payload": text(self.pickled.payload),
            # Send this field even if it is empty, to signal that this client can fetch large results.
            "data": [each.sha256 for each in self.pickled.data],
            **self.fields,
        }
        if self.pickled.inputs:
            task["inputs"] = [each._id for each in self.pickled.inputs]
        return task

    def fail(self, error: BaseException) -> None:
        """Fails the future, unless it is already done."""
        fail(self.future, error)

    def check_inputs(self) -> None:
        """Fails this call if one of its inputs failed or was cancelled before the service accepted that input.

        An input is a future among the call's arguments. The service normally propagates the failure of an input, but it
        cannot do so for a task that it never accepted.
        """
        for each in self.future._inputs:
            if each.done() and not each._is_accepted:
                self.future.cause = each.cause or each.task_id
                error = None if each.cancelled() else each.exception()
                return self.fail(error or RemoteError("an input task was cancelled before it was sent"))
