"""The exceptions that the client raises."""

from __future__ import annotations

import pickle


class ServiceError(Exception):
    """The service is unreachable, or rejected a request."""


class NoServiceError(ServiceError, ConnectionError):
    """No service responds at the given address."""


class TlsError(NoServiceError):
    """A certificate is unusable or was refused, or only one side uses TLS. The request is not retried."""


class TokenError(ServiceError, PermissionError):
    """The service requires a token, or rejected the one that was given."""


class NotFoundError(ServiceError, LookupError):
    """The service has no task with this ID, or no group with this name."""


class PicklingError(TypeError, pickle.PicklingError):
    """A function or an argument cannot be pickled. The message names the variable at fault."""


class RemoteError(Exception):
    """A task failed with an exception that cannot be unpickled locally. This error carries the original message."""


class RemoteTraceback(Exception):
    """The traceback of a failed task on its worker.

    As in `concurrent.futures`, it is attached to the task's exception as `__cause__`.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text

    def __str__(self) -> str:
        return f'\n"""\n{self.text.rstrip()}\n"""'


class CeleryError(Exception):
    """The base class of the exceptions that have Celery's names."""


class Retry(CeleryError):
    """A task has called `retry`, and runs again after `countdown` seconds. `exc` is the exception that it passed."""

    def __init__(self, exc: BaseException | None = None, countdown: float = 0) -> None:
        super().__init__(exc, countdown)
        self.exc, self.countdown = exc, countdown

    def __str__(self) -> str:
        return f"retry in {self.countdown:g} s" + ("" if self.exc is None else f" after {self.exc!r}")


class MaxRetriesExceededError(CeleryError):
    """A task has called `retry` without an exception, and has no retries left."""


class SoftTimeLimitExceeded(Exception):
    """Raised in a task that has run for its `soft_time_limit`. The task may catch it, and clean up or return."""


class ImproperlyConfigured(CeleryError):
    """An application has a setting of Celery that `faas` cannot apply. The message names the replacement."""
