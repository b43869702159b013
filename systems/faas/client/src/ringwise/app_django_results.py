"""The setting `result_backend = "django-db"`, which copies each task's state into the table of django-celery-results.

That package's own backend writes the rows, so a program that queries them finds the same values as with Celery.
"""

from __future__ import annotations

import importlib
import math
import time
from typing import Any

from . import states
from .app_request import Request
from .app_settings import Settings

# Each process deletes the expired rows this often.
CLEAN_UP_SECONDS = 3600


class DjangoResults:
    def __init__(self, conf: Settings) -> None:
        celery = importlib.import_module("celery").Celery(set_as_current=False, fixups=[])
        celery.conf.update(result_extended=conf.result_extended, result_expires=conf.result_expires)
        self.backend = importlib.import_module("django_celery_results.backends").DatabaseBackend(app=celery)
        self.cleaned_at = -math.inf

    def store(self, request: Request, state: str, value: Any, traceback: str | None = None) -> None:
        self.backend.store_result(request.id, value, state, traceback=traceback, request=request)
        if state in states.READY_STATES and time.monotonic() > self.cleaned_at + CLEAN_UP_SECONDS:
            self.cleaned_at = time.monotonic()
            self.backend.cleanup()

    def store_lost(self, task_id: str, error: BaseException) -> None:
        """Marks a task whose process has ended, and keeps the name and the arguments that its row has."""
        content_type, encoding, result = self.backend.encode_content(self.backend.prepare_exception(error))
        fields = {"status": states.FAILURE, "result": result, "content_type": content_type}
        rows = self.backend.TaskModel.objects.exclude(status=states.SUCCESS)  # It may have run again since.
        if not rows.filter(task_id=task_id).update(content_encoding=encoding, **fields):
            rows.model.objects.get_or_create(task_id=task_id, defaults={"content_encoding": encoding, **fields})

    def find(self, task_id: str) -> dict[str, Any]:
        """Returns a task's `status`, `result` and `traceback`."""
        return dict(self.backend.get_task_meta(task_id, cache=False))
