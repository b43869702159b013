"""The package `celery`, which often stays installed after a move because django-celery-beat depends on it.

A leftover import of it would otherwise lose tasks, signals and exception handlers without an error. A program that has
created an application of that package still uses Celery on purpose, and is left alone.
"""

from __future__ import annotations

import importlib
import importlib.util
import logging
import sys
from typing import TYPE_CHECKING, Any, NoReturn

from .errors import ImproperlyConfigured

if TYPE_CHECKING:
    from .app import App

# These packages import Celery's names for their own machinery.
_INTEGRATIONS = "billiard", "celery", "django_celery_beat", "django_celery_results", "kombu", "sentry_sdk"
# The modules of the objects whose counterparts in `ringwise` are different objects.
_REPLACED_MODULES = "celery.canvas", "celery.exceptions", "celery.utils.dispatch.signal", "billiard.exceptions"


def connect(app: App) -> None:
    """Makes Celery's default application refuse submissions, and show django-celery-beat the tasks of `app`.

    The package takes long to import, so this does nothing unless the program uses it.
    """
    is_used = "celery" in sys.modules or importlib.util.find_spec("django_celery_beat")
    if not is_used or not (default := _default_app()):
        return

    def share_tasks(**_: object) -> None:
        app._import_tasks()
        default.tasks.update(app.tasks)

    default.namespace = app.namespace or default.namespace  # A new `CrontabSchedule` reads NAMESPACE_TIMEZONE.
    # The admin sends this signal before it lists or runs tasks.
    importlib.import_module("celery.signals").import_modules.connect(share_tasks, sender=default, weak=False)
    if app._is_celery:
        default.send_task = _refuse


def _refuse(name: str, *_: object, **__: object) -> NoReturn:
    """Keeps a task of `celery.shared_task` from being sent to a broker that no worker reads."""
    raise ImproperlyConfigured(f"{name} is a task of the package celery: import shared_task from ringwise instead")


def check_imports() -> None:
    """Refuses the project's leftover imports, and logs those of installed packages, which the project cannot change."""
    if "celery" not in sys.modules or not _default_app():
        return
    for module_name, module in list(sys.modules.items()):
        if module_name.partition(".")[0] in _INTEGRATIONS:
            continue
        members = dict(getattr(module, "__dict__", {}))
        if names := sorted(name for name, value in members.items() if _is_replaced(value)):
            problem = f"{module_name} imports {', '.join(names)} from celery"
            if "-packages/" not in str(members.get("__file__")):
                raise ImproperlyConfigured(f"{problem}: import from ringwise instead")
            logging.getLogger("ringwise").warning("%s, so its tasks and signal receivers do not run", problem)


def _default_app() -> Any:
    """Returns the application that Celery creates if the program has none, or else None."""
    current = importlib.import_module("celery._state").get_current_app()
    return current if current.main == "default" else None


def _is_replaced(value: object) -> bool:
    """Looks only at types and identities, because reading an attribute would evaluate a lazy object."""
    kind = value if issubclass(type(value), type) else type(value)
    shared_task = sys.modules["celery.app"].shared_task
    others = shared_task, sys.modules.get("celery.signals", shared_task), sys.modules["celery.exceptions"]
    return getattr(kind, "__module__", None) in _REPLACED_MODULES or any(value is other for other in others)
