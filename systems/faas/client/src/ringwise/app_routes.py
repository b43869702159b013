"""The settings `task_routes` and `task_queues`, which choose the queues of tasks and of workers."""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Mapping, Sequence
from typing import Any

from .app_settings import DEFAULT_QUEUE, Settings, imported
from .errors import ImproperlyConfigured

# A queue is only a name here, so a route that names its queue needs none of these.
_BROKER_KEYS = frozenset({"delivery_mode", "exchange", "exchange_type", "routing_key"})


def route(routes: Any, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any], options: Any) -> dict[str, Any]:
    """Returns the options that the first matching route gives a call."""
    for router in map(imported, routes if isinstance(routes, (list, tuple)) else [routes]):
        router = router() if isinstance(router, type) else router
        if hasattr(router, "route_for_task"):
            found = router.route_for_task(task.name, args, kwargs)
        elif callable(router):
            found = router(task.name, args, kwargs, options, task=task)
        else:
            found = _look_up(dict(router), task.name)
        if found:
            return _options(task.name, found if isinstance(found, Mapping) else {"queue": found})
    return {}


def worker_queues(conf: Settings) -> list[str]:
    """Returns the queues of a worker without -Q, or none if it serves only the tasks without a queue."""
    names = [queue_name(queue) for queue in conf.task_queues or [conf.task_default_queue]]
    return [] if names == [DEFAULT_QUEUE] else names  # Each name counts all tasks again towards the worker's limit.


def queue_name(queue: Any) -> Any:
    """Accepts a name, or a `Queue` of kombu."""
    return getattr(queue, "name", queue)


def _look_up(routes: Mapping[Any, Any], name: str) -> Any:
    if name in routes:
        return routes[name]
    for pattern, found in routes.items():
        if pattern.match(name) if isinstance(pattern, re.Pattern) else fnmatch.fnmatchcase(name, pattern):
            return found
    return None


def _options(name: str, found: Mapping[str, Any]) -> dict[str, Any]:
    if "queue" not in found and found.keys() & _BROKER_KEYS:
        raise ImproperlyConfigured(f"faas has no exchanges or routing keys: give the route of {name} a queue")
    return {key: value for key, value in found.items() if key not in _BROKER_KEYS}
