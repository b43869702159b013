"""The states of an application's task, under the names of `celery.states`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

PENDING = "PENDING"
RECEIVED = "RECEIVED"
STARTED = "STARTED"
RETRY = "RETRY"
SUCCESS = "SUCCESS"
FAILURE = "FAILURE"
REVOKED = "REVOKED"
REJECTED = "REJECTED"
IGNORED = "IGNORED"

READY_STATES = frozenset({SUCCESS, FAILURE, REVOKED})
UNREADY_STATES = frozenset({PENDING, RECEIVED, STARTED, REJECTED, RETRY})
EXCEPTION_STATES = frozenset({RETRY, FAILURE, REVOKED})
PROPAGATE_STATES = frozenset({FAILURE, REVOKED})
ALL_STATES = frozenset({PENDING, RECEIVED, STARTED, RETRY, SUCCESS, FAILURE, REVOKED})


class State(str):
    """Celery's word for a state, which also equals the word of the REST API. Calling it returns the task's details."""

    _word: str
    _details: Callable[[], dict[str, Any]]

    @classmethod
    def of(cls, name: str, word: str, details: Callable[[], dict[str, Any]]) -> State:
        state = cls(name)
        state._word, state._details = word, details
        return state

    def __eq__(self, other: object) -> bool:
        return other in (str(self), self._word)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = str.__hash__

    def __call__(self) -> dict[str, Any]:
        return self._details()

    def __reduce__(self) -> tuple[Any, ...]:
        return str, (str(self),)
