"""Prints how often each exception is attempted under each retry filter, by `faas` if a URL is given and else by Celery."""

import json
import os
import sys
import threading
from typing import Any


class BusyError(ConnectionError):
    pass


class MixedError(BusyError, KeyError):
    pass


class UnpicklableError(BusyError):
    def __init__(self) -> None:
        self.lock = threading.Lock()


class Order:
    class GoneError(Exception):
        pass


class User:
    class GoneError(Exception):
        pass


RAISED = [OSError, ConnectionResetError, KeyError, BusyError, MixedError, UnpicklableError]
RAISED += [Order.GoneError, User.GoneError]
FILTERS = [
    ((OSError,), ()),
    ((BusyError, Order.GoneError), ()),
    ((ConnectionError,), (LookupError,)),
    ((Exception,), (BusyError, User.GoneError)),
    ((BusyError,), (OSError,)),
    ((), ()),
]


def with_celery(retried: Any, excluded: Any) -> list[int]:
    from celery import Celery

    attempts = [0] * len(RAISED)

    @Celery().task(autoretry_for=retried, dont_autoretry_for=excluded, shared=False)
    def fail(index: int) -> None:
        attempts[index] += 1
        raise RAISED[index]

    for index in range(len(RAISED)):
        fail.apply([index])
    return attempts


def with_faas(retried: Any, excluded: Any) -> list[int]:
    from ringwise import Client

    def fail(index: int) -> None:
        error = RAISED[index]()
        error.args = (int(os.environ["FAAS_ATTEMPT"]),)
        raise error

    with Client(sys.argv[1]) as client:
        function = client.function(fail, retry_on=retried).options(dont_retry_on=excluded)
        futures = [function.submit(index) for index in range(len(RAISED))]
        return [int(str(future.exception())[-1]) for future in futures]


if __name__ == "__main__":
    print(json.dumps([(with_faas if sys.argv[1:] else with_celery)(*each) for each in FILTERS]))
