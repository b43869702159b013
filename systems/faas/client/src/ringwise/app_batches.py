"""Submits the calls of a workflow in batches, each of which the service accepts or refuses as a whole.

Only a large workflow needs several batches. A batch ends only before a call without inputs, such as the next member of
a group. Celery sends one message for each such call, which contains the steps that follow it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from .app_request import confirm
from .connection import sentence
from .errors import NoServiceError, ServiceError, TlsError
from .tasks import BATCH_BYTES_MAX, BATCH_CALLS_MAX

if TYPE_CHECKING:
    from .app_task import Call


def submit(calls: Sequence[Call]) -> None:
    """Submits calls whose inputs precede them. Raises ServiceError if the service does not confirm all of them."""
    if len(calls) == 1:
        return calls[0].submit()
    submitted = 0
    for batch in _batches(calls):
        try:
            _submit_batch(batch)
        except ServiceError as error:
            if submitted:
                error.args = (f"{error}; the first {submitted} tasks of the workflow were submitted",)
            raise
        submitted += len(batch)
        for call in batch:
            confirm(call.message)


def _batches(calls: Sequence[Call]) -> Iterator[Sequence[Call]]:
    """A chain that exceeds the limits stays whole, and the service decides whether it is too large."""
    start = cut = size = size_at_cut = 0
    for index, call in enumerate(calls):
        if "inputs" not in call.fields:
            cut, size_at_cut = index, size
        size += len(call.fields["payload"])
        is_full = index - start >= BATCH_CALLS_MAX or size > BATCH_BYTES_MAX
        # Another application may use another service.
        if cut > start and (is_full or calls[cut].app is not calls[start].app):
            yield calls[start:cut]
            start, size = cut, size - size_at_cut
    if calls:
        yield calls[start:]


def _submit_batch(batch: Sequence[Call]) -> None:
    for call in batch:
        if call.data:
            call.app._upload(call.data)
    status, answer = _execute(batch)
    if b"there is no function" in answer:  # The service has evicted it. The status is configurable.
        for call in batch:
            call.app._function_ids.pop(call.registration, None)
        status, answer = _execute(batch)
    if status // 100 == 2 and batch[-1].fields["task_id"].encode() in answer:
        return
    why = sentence(status, answer)
    if why == "Not Found":
        why = "its release has no workflows, so upgrade it"
    elif b"value_error.list.max_items" in answer:
        why += f"; {len(batch)} tasks must be submitted together, so start the service with a larger --batch-max"
    raise ServiceError(f"the service refuses the workflow: {why}")


def _execute(batch: Sequence[Call]) -> tuple[int, bytes]:
    for call in batch:
        known = call.app._function_ids.get(call.registration)
        call.fields["function_id"] = known or call.app._register(call.registration)
    try:
        return batch[0].app._post("/app/execute_functions", json.dumps({"tasks": [call.fields for call in batch]}))
    except TlsError:
        raise
    except NoServiceError as error:
        advice = "the workflow may still run, so submit it again only if you had called freeze() on each of its steps"
        raise NoServiceError(f"{error}; {advice}") from None
