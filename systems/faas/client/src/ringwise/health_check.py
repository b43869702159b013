"""Replaces `health_check.contrib.celery` of django-health-check, whose check would ask Celery's broker."""

import dataclasses
from typing import Any

from health_check.contrib import celery  # type: ignore[import-not-found]

from .app_current import current_app


@dataclasses.dataclass
class Ping(celery.Ping):  # type: ignore[misc]
    """Checks that a worker is connected for each queue of the current application."""

    app: Any = dataclasses.field(default_factory=current_app._get_current_object)
