"""Sends each operation to two services, lets both finish their background work, and compares them."""

import difflib
import json
import uuid
from collections.abc import Callable
from typing import Any

from support.waiting import until

from faas.compare.service import Reply, Service

ABSENT = str(uuid.UUID(int=0))

Json = dict[str, Any]


class Pair:
    def __init__(self, log: Service, shared: Service) -> None:
        self.services = (log, shared)
        self.history: list[str] = []
        # The listing of the tasks by ID, as of the last `settle`.
        self.tasks: dict[str, Json] = {}
        # The tasks whose delay outlasts the test. Other tasks are delayed only by a short backoff.
        self.sleepers: set[str] = set()

    def check(self, subject: str, log: object, shared: object) -> None:
        if log != shared:
            lines = [json.dumps(side, indent=1, sort_keys=True, default=repr).splitlines() for side in (log, shared)]
            difference = difflib.unified_diff(*lines, "log", "shared store", lineterm="", n=6)
            steps = [line[:400] for line in self.history]
            raise AssertionError("\n".join([*steps, f"the stores disagree on {subject}:", *difference]))

    def ask_both(self, method: str, path: str, body: object = None, key: str | None = None) -> list[Reply]:
        for service in self.services:
            service.send(method, path, body, key)
        return [in_order(service.receive()) for service in self.services]

    def ask(self, method: str, path: str, body: object = None, key: str | None = None) -> Reply:
        log, shared = self.ask_both(method, path, body, key)
        self.history.append(f"{method} {path} -> {log[0]} {describe(body)} {key or ''}")
        self.check("the reply", log, shared)
        return log

    def report(self, task: str, outcome: str, value: bytes = b"", printed: bytes = b"", data: bytes = b"") -> None:
        """Lets both workers report on the latest attempt of a task, which was running at the last `settle`."""
        number = self.tasks[task]["attempts"]
        self.history.append(f"worker: {task} {outcome}, sizes {len(value)} {len(printed)} {len(data)}")
        self.check("the attempt", *(side.worker.take(side.attempt(task, number)) for side in self.services))
        for service in self.services:
            service.worker.report(service.attempt(task, number), outcome, value, printed, data)

        def is_applied() -> bool:
            statuses = [status for _, status in self.ask_both("GET", f"/status/{task}")]
            return all((each.get("state"), each.get("attempts")) != ("running", number) for each in statuses)

        wait(is_applied, f"the report on {task} to be applied")

    def settle(self) -> None:
        """Waits until the tasks of both services have stopped changing, and compares them."""
        listings: list[list[dict[str, Json]]] = [[]]

        def is_steady() -> bool:
            # The reply to a cancellation follows all earlier writes and messages of the service, on either store.
            self.ask_both("POST", "/cancel", {"task_ids": [ABSENT]})
            replies = self.ask_both("GET", "/tasks?limit=1000")
            listings.append([{row["task_id"]: row for row in reply["tasks"]} for _, reply in replies])
            delayed = {id for tasks in listings[-1] for id, row in tasks.items() if row["state"] == "delayed"}
            return listings[-1] == listings[-2] and delayed <= self.sleepers

        wait(is_steady, "a steady state")
        self.check("their tasks", *listings[-1])
        self.check("their totals", *self.ask_both("GET", "/"))
        self.tasks = listings[-1][0]


def wait(condition: Callable[[], bool], what: str) -> None:
    """Like `until`, but without a pause before the first repetitions, which usually suffice."""
    if not any(condition() for _ in range(4)):
        until(condition, what)


def in_order(reply: Reply) -> Reply:
    """Sorts the lists whose order depends on generated IDs, or on the clock."""
    for name, key in (("functions", "function_id"), ("tasks", "task_id")):
        if isinstance(reply[1], dict) and isinstance(reply[1].get(name), list):
            reply[1][name].sort(key=lambda row, key=key: row[key])
    return reply


def describe(body: object) -> str:
    """Formats a request's body for the history, with the lengths of payloads instead of their contents."""
    if isinstance(body, bytes):
        return f"{len(body)} bytes"
    if isinstance(body, dict):
        return " ".join(
            f"{name}={len(value) if name == 'payload' else describe(value)}" for name, value in body.items()
        )
    if isinstance(body, list):
        return f"[{', '.join(map(describe, body))}]"
    return "" if body is None else str(body).removeprefix("00000000-0000-").replace("-0000000", "-")
