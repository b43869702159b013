"""Gives each attempt of an application's task its own scope in Sentry's SDK, as Sentry's integration for Celery does."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from typing import Any


@contextlib.contextmanager
def task_scope(name: str, task_id: str) -> Iterator[None]:
    """Labels the events of a block with the task, and then discards the user, tags and breadcrumbs that it has set.

    The SDK keeps its scopes in context variables, so the coroutine of an async task inherits them.
    """

    def name_transaction(event: dict[str, Any], _hint: object) -> dict[str, Any]:
        # A name in the scope would not last: version 3 replaces it with that of each root span, such as an SQL query.
        if event.get("type") != "transaction":
            event.update(transaction=name, transaction_info={"source": "task"})
        return event

    with contextlib.ExitStack() as stack:
        with contextlib.suppress(Exception):  # The SDK may be absent, or older than version 2.
            scope = stack.enter_context(sys.modules["sentry_sdk"].isolation_scope())
            scope.clear_breadcrumbs()
            scope.set_tag("task_id", task_id)
            scope.add_event_processor(name_transaction)
            scope.set_new_propagation_context()  # All tasks would otherwise share one trace.
        yield
