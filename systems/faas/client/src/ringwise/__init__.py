"""Run Python functions on the workers of a faas service.

>>> from ringwise import Client
>>> client = Client("http://127.0.0.1:8000")
>>> @client.function(retries=2, timeout=60)
... def area(r): return math.pi * r * r
>>> area.submit(3).result()
>>> for a in client.map(area, range(10_000), progress=True): ...

A web application or another deployed program uses `App` instead, which works like Celery.
"""

from . import exceptions, result, schedules, signals, states
from ._version import __version__
from .app import App, Celery
from .app_current import current_app
from .app_registry import shared_task
from .app_result import TaskResult
from .app_schedules import Schedule
from .app_task import Task
from .canvas import Signature, chain, chord, group, maybe_signature, signature, subtask
from .client import Client
from .errors import (
    MaxRetriesExceededError,
    NoServiceError,
    NotFoundError,
    PicklingError,
    RemoteError,
    RemoteTraceback,
    Retry,
    ServiceError,
    SoftTimeLimitExceeded,
    TlsError,
    TokenError,
)
from .function import Function
from .futures import TaskFuture
from .groups import Group
from .running import current_task
from .schedules import crontab
from .task_ids import random_id as uuid

__all__ = [
    "App",
    "Celery",
    "Client",
    "Function",
    "Group",
    "MaxRetriesExceededError",
    "NoServiceError",
    "NotFoundError",
    "PicklingError",
    "RemoteError",
    "RemoteTraceback",
    "Retry",
    "Schedule",
    "ServiceError",
    "Signature",
    "SoftTimeLimitExceeded",
    "Task",
    "TaskFuture",
    "TaskResult",
    "TlsError",
    "TokenError",
    "__version__",
    "chain",
    "chord",
    "crontab",
    "current_app",
    "current_task",
    "exceptions",
    "group",
    "maybe_signature",
    "result",
    "schedules",
    "shared_task",
    "signals",
    "signature",
    "states",
    "subtask",
    "uuid",
]
