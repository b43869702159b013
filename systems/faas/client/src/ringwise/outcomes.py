"""Turns the service's report of an ended task into the result or exception of its future."""

from __future__ import annotations

import concurrent.futures
import contextlib
import dataclasses
import functools
import re
from typing import Any

from .addresses import Service
from .connection import LOG, Connection
from .data import download
from .errors import NoServiceError, RemoteError
from .futures import Deferred, TaskFuture
from .pickling import loaded, remote_exception, with_source

CANCELLED = "the task was cancelled"
ENDED = {"COMPLETED", "COMPLETE", "FAILED", "UNKNOWN"}
# A poll reports a result above this size without its value, because the program may never read it. That is the case if
# the future has become the input of another task since the poll began.
INLINE_BYTES_MAX = 256 << 10
# A worker ends a task's output with such lines if its code differs from the client's.
WARNING = "faas: warning: "
WARNINGS_MAX = 64  # This many warnings are remembered, so that each is logged only once.


@dataclasses.dataclass(frozen=True)
class _Warning:
    """Warnings are equal if only the numbers in their quoted file names differ, as for the tasks of a map."""

    text: str = dataclasses.field(compare=False)
    pattern: str


@functools.lru_cache(WARNINGS_MAX)
def _warn(warning: _Warning) -> None:
    # The logger is created late, because Django's LOGGING disables the existing loggers by default.
    LOG.getChild("versions").warning("%s%s", WARNING, warning.text)


def resolve(future: TaskFuture[Any], value: Any = None, error: BaseException | None = None) -> None:
    """Sets a future's result or exception. A future that was cancelled concurrently stays cancelled."""
    try:
        if error is None:
            future.set_result(value)
        else:
            # Remove the worker's mark, because a task may raise this error again, and its client is not broken.
            if vars(error).pop("_is_of_initializer", False) and not future.cause:
                future._owner._on_broken(error, future)
            future.set_exception(error)
    except concurrent.futures.InvalidStateError as late:
        if not future.cancelled():
            LOG.error("a future could not be given its result: %s", late)
    finally:
        future._owner.on_finished(future)


def fail(future: TaskFuture[Any], error: BaseException) -> None:
    """Fails a future, unless it is already done."""
    if not future.done():
        resolve(future, error=error)


def forgotten(task_id: str | None, why: str | None = None) -> RemoteError:
    """Returns the error for a task that the service has accepted, but no longer has."""
    why = why or "it was restarted, or exceeded --result-ttl, --results-max or --bytes-max"
    return RemoteError(f"the service has forgotten the task {task_id}: {why}")


def deliver(future: TaskFuture[Any], report: dict[str, Any], connection: Connection) -> None:
    """Completes a future from an entry of `POST /results`.

    Raises NoServiceError if the service is unavailable while a large result is being downloaded.
    """
    if report["status"] == "UNKNOWN":
        return fail(future, forgotten(future._id, report.get("error")))
    # If another client cancels a task, the submitter's future fails, because its program expects an outcome.
    is_expected = future._is_detached or future._is_withdrawn
    if is_expected and report.get("error") == CANCELLED and not report.get("traceback"):
        future.output = report.get("output") or ""
        future.cancel()
    if future.done():
        return
    future.output = output = report.get("output") or ""
    for warning in output.split(WARNING)[1:]:
        text = warning.partition("\n")[0]
        head, _, files = text.partition("(")
        _warn(_Warning(text, head + re.sub(r"\b\w*\d\w*", "", files)))
    try:
        if report["status"] == "FAILED":
            resolve(future, error=_exception(future, report, connection))
        elif (report.get("deferred") or report.get("data")) and not future._will_be_read():
            future._deferred = Deferred(functools.partial(_value_on_demand, report, connection.service))
            resolve(future, future._deferred)
        else:
            resolve(future, _value(report, connection))
    except NoServiceError:
        raise
    except BaseException as error:  # noqa: BLE001 (unpickling can run arbitrary code)
        fail(future, _as_in_pool(error))


def _as_in_pool(error: BaseException) -> BaseException:
    if type(error) in (RuntimeError, RemoteError):
        with contextlib.suppress(RuntimeError):  # An exiting interpreter refuses to import the pool's module.
            from .pool_errors import converted

            return converted(error)
    return error


def _exception(future: TaskFuture[Any], report: dict[str, Any], connection: Connection) -> BaseException:
    message = report.get("error") or ""
    future.cause = report.get("cause")
    future.traceback_text = with_source(report.get("traceback") or "")
    if future.cause:  # The traceback belongs to another task, which the message names.
        future.traceback_text = f"{message}\n{future.traceback_text}"
    contents = download(report.get("data") or [], connection)
    return _as_in_pool(remote_exception(report["result"], contents, message, future.traceback_text))


def _value(report: dict[str, Any], connection: Connection) -> Any:
    if report.get("deferred"):
        task_id = report["task_id"]
        status, report = connection.ask("GET", f"/result/{task_id}")
        if status != 200 or not report.get("result"):
            raise forgotten(task_id, report.get("detail") if status == 500 else None)
    return loaded(report["result"], download(report.get("data") or [], connection))


def _value_on_demand(report: dict[str, Any], service: Service) -> Any:
    with contextlib.closing(Connection(service)) as connection:
        return _value(report, connection)
