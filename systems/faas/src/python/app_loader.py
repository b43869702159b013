"""Imports the application of `faas worker --app`. Slots are forked afterwards, so all of them have the same code."""

from __future__ import annotations

import contextlib
import importlib
import os
import re
import sys
import threading
from collections.abc import Iterator
from typing import Any

# The oldest release of the package `ringwise` whose applications this worker can serve.
CLIENT_VERSION_MIN = (0, 1, 6)


def load(target: str, log_level: str | None) -> tuple[Any, dict[str, Any]]:
    """Returns the `ringwise.App` at MODULE or MODULE:NAME with all of its tasks, and its settings for the worker.

    With a `log_level`, it also starts the application, which then expects its processes to be forked. Without one,
    the application checks whether it could start.
    """
    # The module may import models, or it may be the one that chooses Django's settings.
    has_django = set_up_django()
    app = find(target)
    has_django = has_django or set_up_django()
    app.set_current()  # An import may create another application.
    for name in app.include:
        importlib.import_module(name)
    if has_django:
        importlib.import_module("django.utils.module_loading").autodiscover_modules("tasks")
    settings = notify(app, "load") or {}
    if log_level:
        notify(app, "start", log_level)
    else:
        notify(app, "check")
    if has_django:
        close_django_connections()
        app.task_contexts.insert(0, FreshDjangoConnections().around_task)
    app.set_current()
    return app, settings


def notify(app: Any, event: str, *args: Any) -> Any:
    """Calls a method of the client's `app_worker.Worker`, which the package of release 0.1.6 does not have."""
    return getattr(app._worker, event)(*args) if hasattr(app, "_worker") else None


def periodic_tasks(app: Any) -> dict[str, Any]:
    """Describes the periodic tasks for `worker/schedule.rs`. The client of release 0.1.6 has no `schedules`."""
    requests = app.schedules._describe_tasks() if hasattr(getattr(app, "schedules", None), "_describe_tasks") else {}
    return {"periodic": [entry.describe(app) for entry in app.periodic_tasks.values()], "requests": requests}


def find(target: str) -> Any:
    module_name, _, name = target.partition(":")
    module = importlib.import_module(module_name)
    values = [getattr(module, name)] if name else vars(module).values()
    client = importlib.import_module("ringwise")
    if tuple(map(int, re.findall(r"\d+", client.__version__))) < CLIENT_VERSION_MIN:
        oldest = ".".join(map(str, CLIENT_VERSION_MIN))
        raise ImportError(f"the package ringwise is release {client.__version__}: upgrade it to {oldest} or later")
    app_type = client.App
    apps = {value for value in values if issubclass(type(value), app_type)}  # `isinstance` would evaluate lazy objects.
    if len(apps) != 1:
        raise LookupError(f"{target} has {len(apps)} instances of ringwise.App: name one as MODULE:NAME")
    return apps.pop()


def set_up_django() -> bool:
    """Returns whether the application uses Django."""
    if "django.apps" in sys.modules and sys.modules["django.apps"].apps.ready:
        return True
    if not os.environ.get("DJANGO_SETTINGS_MODULE"):
        return False
    importlib.import_module("django").setup()
    return True


def close_django_connections() -> None:
    """Closes the connections that imports have opened, because all slots would share them."""
    for connection in importlib.import_module("django.db").connections.all():
        connection.close()
        if hasattr(connection, "close_pool"):
            connection.close_pool()
    importlib.import_module("django.core.cache").close_caches()


class FreshDjangoConnections:
    """Drops broken and expired database connections around a task, and closes the caches after it, as Django does around a request."""

    def __init__(self) -> None:
        self.database = importlib.import_module("django.db")
        self.caches = importlib.import_module("django.core.cache")
        self.has_other_threads = False
        importlib.import_module("django.db.backends.signals").connection_created.connect(self.on_connection)

    def on_connection(self, **_: Any) -> None:
        self.has_other_threads |= threading.current_thread() is not threading.main_thread()

    @contextlib.contextmanager
    def around_task(self) -> Iterator[None]:
        self.refresh()
        try:
            yield
        finally:
            self.refresh()
            self.caches.close_caches()

    def refresh(self) -> None:
        if self.has_other_threads:
            # Async code runs its queries in the one thread of `sync_to_async`, which has its own connections. That
            # thread works in order, so there is no need to wait.
            sys.modules["asgiref.sync"].SyncToAsync.single_thread_executor.submit(self.refresh_thread)
        self.refresh_thread()

    def refresh_thread(self) -> None:
        self.database.reset_queries()
        self.database.close_old_connections()
