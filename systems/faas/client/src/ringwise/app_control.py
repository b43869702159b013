"""`app.control`: revokes tasks, and describes an application's workers and their tasks in Celery's formats.

Celery broadcasts each question to its workers. Here the service answers, because it knows the tasks of every worker.
"""

from __future__ import annotations

import base64
import datetime
import json
import re
import time
import urllib.parse
import uuid
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, NamedTuple

from . import app_payload, inspection, task_ids
from .app_connections import Connections
from .app_settings import DEFAULT_QUEUE
from .connection import sentence
from .errors import NotFoundError, ServiceError
from .exceptions import NotRegistered

if TYPE_CHECKING:
    Json = dict[str, Any]

# The service's limit on the tasks in one request or listing.
TASKS_MAX = 10_000
# Celery's default of `worker_prefetch_multiplier`, which bounds the result of `reserved`.
RESERVED_PER_SLOT = 4
POLL_SECONDS = 0.05

# A label of an application's worker. A name that is not a word is a JSON string after an extra space. See apps.rs.
_NAME = r'(?: ("(?:[^"\\]|\\.)*")|([^ ]+))'
_LABEL = re.compile(rf"app {_NAME} {_NAME}(?: ([^ ]+))?")
_WORKER_NAME = re.compile(r"celery@[0-9a-f]{8}")
_FATAL_SIGNALS = {"NONE", "TERM", "KILL", "9", "15"}

REPLACEMENTS = {
    "add_consumer": "restart the worker with --queues",
    "cancel_consumer": "restart the worker with --queues",
    "pool_grow": "start another worker",
    "pool_shrink": "restart the worker with fewer slots",
    "rate_limit": "pass rate_limit= to @app.task",
    "shutdown": "send SIGTERM to the worker",
    "time_limit": "pass time_limit= to @app.task",
}


class Route(NamedTuple):
    """What a worker needs in order to take a task."""

    app: str
    task: str
    queue: str


def route_of(label: str | None) -> Route | None:
    """Parses the label of a worker or the queue of a function. Returns None unless it belongs to an application."""
    found = _LABEL.fullmatch(label or "")
    if found is None:
        return None
    app, task = (json.loads(quoted) if quoted else word for quoted, word in (found.group(1, 2), found.group(3, 4)))
    return Route(app, task, found[5] or DEFAULT_QUEUE)


def revoke(connections: Connections, seconds: float, ids: list[str], terminate: bool, signal: object) -> list[str]:
    """Revokes tasks, with an outage timeout of `seconds`. Returns those that were waiting."""
    if terminate and str(getattr(signal, "name", signal)).upper().replace("SIG", "") not in _FATAL_SIGNALS:
        raise ValueError(f"revoke() always kills the task's process, and cannot send {signal}: remove signal=")
    cancelled = []
    for start in range(0, len(ids), TASKS_MAX):
        document = {"task_ids": ids[start : start + TASKS_MAX]}
        for path in ("/revoke", "/cancel") if terminate else ("/revoke",):
            with connections.borrow() as connection:
                status, answer = connection.ask("POST", path, document, away_max=seconds, answer_min=seconds)
            if status != 200:
                raise ServiceError(f"the service refuses to revoke the tasks: {sentence(status, answer)}")
            cancelled += answer.get("task_ids", [])
    return cancelled


class Control:
    """Commands for the tasks and workers of one application."""

    def __init__(self, app: str, connections: Connections, outage_timeout: float) -> None:
        self._app, self._connections, self._outage_timeout = app, connections, outage_timeout

    if not TYPE_CHECKING:  # Type checkers would otherwise accept any attribute.

        def __getattr__(self, name):
            advice = REPLACEMENTS.get(name, "use revoke, terminate, purge, ping or inspect")
            raise AttributeError(f"app.control has no {name}: {advice}")

    def revoke(
        self, task_id: str | uuid.UUID | Iterable[str | uuid.UUID], *, terminate: bool = False, signal: object = None
    ) -> None:
        """Cancels one task or several. A running task may finish but is not retried, unless `terminate` kills it.

        A task that has ended is not affected. One that is submitted within the next three hours does not run.
        """
        given = [task_id] if isinstance(task_id, (str, uuid.UUID)) else task_id
        revoke(self._connections, self._outage_timeout, list(map(task_ids.parse, given)), terminate, signal)

    def terminate(self, task_id: str | uuid.UUID | Iterable[str | uuid.UUID], *, signal: object = None) -> None:
        """Like `revoke` with `terminate=True`."""
        self.revoke(task_id, terminate=True, signal=signal)

    def purge(self) -> int:
        """Revokes the application's tasks that are ready to run, and returns their number. Delayed tasks are kept."""
        count = 0
        for name in {route.task for route in self._routes().values()}:
            while ids := [task["task_id"] for task in self._tasks("READY", name)]:
                cancelled = revoke(self._connections, self._outage_timeout, ids, False, None)
                count += len(cancelled)
                if len(ids) < TASKS_MAX or not cancelled:
                    break
        return count

    def ping(
        self, destination: Iterable[str] | None = None, timeout: float = 1.0, limit: int | None = None
    ) -> list[Json]:
        """Returns `{NAME: {"ok": "pong"}}` for each connected worker, or for `limit` of them."""
        return [{name: reply} for name, reply in (self.inspect(destination, timeout).ping() or {}).items()][:limit]

    def inspect(self, destination: Iterable[str] | None = None, timeout: float = 1.0) -> Inspect:
        """Describes all workers of the application, or those whose names are in `destination`."""
        return Inspect(self, destination, timeout)

    def _get(self, path: str) -> Json:
        with self._connections.borrow() as connection:
            return inspection.get(connection, path, away_max=self._outage_timeout, answer_min=self._outage_timeout)

    def _check_owner(self, task: str) -> None:
        """Refuses a task that only the workers of another application have, because it would wait for ever."""
        routes = (route_of(label) for worker in self._get("/workers")["workers"] for label in worker["labels"])
        owners = {route.app for route in routes if route and route.task == task}
        if owners and self._app not in owners:
            raise NotRegistered(f"{task} belongs to the application {min(owners)}: give this App that name")

    def _routes(self) -> dict[str, Route]:
        """Returns the route of each of the application's functions, by the function's ID."""
        routes = {each["function_id"]: route_of(each["queue"]) for each in self._get("/functions")["functions"]}
        return {function_id: route for function_id, route in routes.items() if route and route.app == self._app}

    def _tasks(self, state: str, name: str = "") -> list[Json]:
        """Returns the application's newest tasks in a state, oldest first. Each has its `route`."""
        query = urllib.parse.urlencode({"state": state, "function": name, "limit": TASKS_MAX})
        tasks, routes = self._get(f"/tasks?{query}")["tasks"], self._routes()
        return [{**task, "route": route} for task in reversed(tasks) if (route := routes.get(task["function_id"]))]


class Inspect:
    """Each method returns a dictionary whose keys are the names of the workers, or None if no worker is connected."""

    def __init__(self, control: Control, destination: Iterable[str] | None, timeout: float) -> None:
        self._control, self._timeout = control, timeout
        self._destination = {destination} if isinstance(destination, str) else set(destination or ())
        for name in self._destination:
            if not _WORKER_NAME.fullmatch(name):
                raise ValueError(f"no worker can have the name {name}: use the names that inspect().ping() returns")

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            others = "active, active_queues, ping, registered, reserved, scheduled or stats"
            raise AttributeError(f"inspect() has no {name}: use {others}")

    def ping(self) -> dict[str, Json] | None:
        return {name: {"ok": "pong"} for name in self._workers()} or None

    def registered(self) -> dict[str, list[str]] | None:
        """Returns the names of the tasks that each worker knows."""
        return {
            name: sorted({route.task for route in each["routes"]}) for name, each in self._workers().items()
        } or None

    registered_tasks = registered

    def active_queues(self) -> dict[str, list[Json]] | None:
        queues = {name: sorted({route.queue for route in each["routes"]}) for name, each in self._workers().items()}
        return {
            name: [{"name": queue, "routing_key": queue} for queue in each] for name, each in queues.items()
        } or None

    def stats(self) -> dict[str, Json] | None:
        """Returns each worker's `pid`, and its number of slots as `max-concurrency` of its `pool`."""
        workers = self._workers().items()
        return {
            name: {"pid": each["pid"], "pool": {"max-concurrency": each["slots"]}} for name, each in workers
        } or None

    def active(self) -> dict[str, list[Json]] | None:
        """Returns the running tasks."""
        until = time.monotonic() + self._timeout
        while True:
            running, workers = self._control._tasks("RUNNING"), self._all_workers()
            names = {task_id: name for name, worker in workers.items() for task_id in worker["task_ids"]}
            # With a shared store, the list of workers can be slightly older than the list of tasks.
            if all(task["task_id"] in names for task in running) or time.monotonic() >= until:
                break
            time.sleep(POLL_SECONDS)
        found: dict[str, list[Json]] = {name: [] for name in self._chosen(workers)}
        for task in running:
            if (name := names.get(task["task_id"])) in found and (request := self._request(task, name)):
                found[name].append(request)
        return found or None

    def reserved(self) -> dict[str, list[Json]] | None:
        """Returns the oldest tasks that are ready to run. Each is listed under one of the workers that can take it."""
        workers = self._all_workers()
        found: dict[str, list[Json]] = {name: [] for name in workers}
        for task in self._control._tasks("READY"):
            able = (name for name, worker in workers.items() if task["route"] in worker["routes"])
            name = next((name for name in able if len(found[name]) < RESERVED_PER_SLOT * workers[name]["slots"]), None)
            if name and (request := self._request(task, name)):
                found[name].append(request)
        return self._chosen(found) or None

    def scheduled(self) -> dict[str, list[Json]] | None:
        """Returns the tasks that wait for their `eta` or for a retry. Each is listed under a worker that can take it."""
        workers = self._all_workers()
        found: dict[str, list[Json]] = {name: [] for name in workers}
        for task in self._control._tasks("DELAYED"):
            name = next((name for name, worker in workers.items() if task["route"] in worker["routes"]), None)
            if name and (request := self._request(task, name)):
                eta = datetime.datetime.fromtimestamp(task["starts_at"], datetime.timezone.utc)  # noqa: UP017
                found[name].append({"eta": eta.isoformat(), "request": request})
        return self._chosen(found) or None

    def _all_workers(self) -> dict[str, Json]:
        """Returns the application's workers by name. Each has the set of its `routes`."""
        workers = {}
        for worker in sorted(self._control._get("/workers")["workers"], key=lambda worker: worker["worker_id"]):
            routes = {route for route in map(route_of, worker["labels"]) if route and route.app == self._control._app}
            if routes:
                workers[f"celery@{worker['worker_id'][:8]}"] = {**worker, "routes": routes}
        return workers

    def _chosen(self, by_name: Json) -> Json:
        return {name: value for name, value in by_name.items() if not self._destination or name in self._destination}

    def _workers(self) -> dict[str, Json]:
        return self._chosen(self._all_workers())

    def _request(self, task: Json, worker: str) -> Json | None:
        """Describes a task. Returns None if the task has ended in the meantime."""
        try:
            payload = self._control._get(f"/app/payload/{task['task_id']}")["payload"]
        except NotFoundError:
            return None
        if payload is None:
            return None
        args, kwargs = app_payload.outline(base64.b64decode(payload))
        is_running = "elapsed_s" in task
        return {
            "id": task["task_id"],
            "name": task["route"].task,
            "type": task["route"].task,
            "args": list(args),
            "kwargs": dict(kwargs),
            "hostname": worker,
            "time_start": time.time() - task["elapsed_s"] if is_running else None,
            "acknowledged": is_running,
            "delivery_info": {"routing_key": task["route"].queue},
        }
