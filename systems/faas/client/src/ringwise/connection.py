"""A keep-alive connection to the service.

If a request fails, it is resent to the service's next address, so that the client survives a restart or the loss of one
of its servers. Requests that must not run twice carry task IDs or an idempotency key.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import contextvars
import http.client
import json
import logging
import math
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from typing import Any

from .addresses import Service
from .errors import NoServiceError, ServiceError, TlsError, TokenError
from .tls import permanent_failure

LOG = logging.getLogger("ringwise")

# How long a caller waits for an unavailable service, if that service has responded before. A service that must replay a
# large log takes several seconds to restart.
AWAY_SECONDS_MAX = 60.0
# The minimum timeout of one attempt, in addition to any time that the service was asked to wait. If the time left in
# the retry period (`AWAY_SECONDS_MAX`) is longer, it is used as the timeout instead.
ANSWER_SECONDS_MIN = 10.0
# With several addresses, an attempt times out after only `FAILOVER_SECONDS`, so that the next address is tried soon.
# This timeout doubles with each attempt that times out, so a request still succeeds if the services are merely slow.
# Every timeout is extended by the time that sending the body takes at `UPLOAD_BYTES_PER_SECOND`.
FAILOVER_SECONDS, UPLOAD_BYTES_PER_SECOND = 3.0, 4 << 20
# A connection that has been idle for longer than this is reopened before use. The server may have closed it, and the
# client would otherwise find out only after sending the request.
IDLE_SECONDS_MAX = 5.0
PAUSE_SECONDS_FIRST, PAUSE_SECONDS_MAX = 0.02, 1.0

# These statuses mean that the service is shutting down, that its disk is full, or that a proxy cannot reach it.
UNAVAILABLE = {502, 503, 504}

# A call with a shorter timeout still has this long for its requests, so that it can reach a healthy service.
DEADLINE_SECONDS_MIN = 1.0

_deadline = contextvars.ContextVar("deadline", default=math.inf)


@contextlib.contextmanager
def deadline(until: float | None) -> Iterator[None]:
    """Makes the calling thread's requests raise TimeoutError once `time.monotonic()` has passed `until`."""
    token = _deadline.set(math.inf if until is None else until)
    try:
        yield
    finally:
        _deadline.reset(token)


def request_deadline(timeout: float | None) -> float | None:
    """Returns the `deadline` for the requests of a call with this timeout."""
    return None if timeout is None else time.monotonic() + max(timeout, DEADLINE_SECONDS_MIN)


def sleep(seconds: float) -> None:
    """Pauses between two requests, but not beyond the `deadline`."""
    time.sleep(min(seconds, _seconds_left()))


def _seconds_left() -> float:
    if (seconds := _deadline.get() - time.monotonic()) <= 0:
        raise concurrent.futures.TimeoutError()
    return seconds


class Outage:
    """Lets waiting callers find out that a background thread has been unable to reach the service for a long time.

    An outage is recorded only after it has lasted for `AWAY_SECONDS_MAX`.
    """

    def __init__(self) -> None:
        self.last_failure: tuple[float, str] | None = None

    def record(self, error: NoServiceError) -> None:
        """Records a failed attempt."""
        if self.last_failure is None:
            LOG.warning("%s; unfinished futures continue when it is back", error)
        self.last_failure = time.monotonic(), str(error)

    def check(self, since: float) -> None:
        """Raises NoServiceError if the latest attempt failed after `since`. An earlier failure may be out of date."""
        if (failure := self.last_failure) and failure[0] >= since:
            raise NoServiceError(failure[1])


class Connection:
    """One connection, for one thread at a time.

    If `outage` is given, requests are retried for as long as `is_wanted()` returns true. A long outage is then recorded
    in `outage` instead of raising an error.
    """

    def __init__(self, service: Service, outage: Outage | None = None) -> None:
        self.service, self.outage = service, outage
        self.is_wanted: Callable[[], bool] = lambda: True
        self.address = service.current
        self.http = self.address.connect()
        self.used_at = 0.0

    def close(self) -> None:
        """Closes the connection. The next request opens it again."""
        self.http.close()

    def ask(self, method: str, path: str, document: Any = None, **how: Any) -> tuple[int, Any]:
        """Sends a JSON request, and returns the status and the parsed response. `how` is passed to `exchange`."""
        body = None if document is None else json.dumps(document, separators=(",", ":")).encode()
        status, answer = self.exchange(method, path, body, **how)
        return status, self.parsed(status, answer)

    def parsed(self, status: int, answer: bytes) -> Any:
        """Parses the body of a JSON response."""
        try:
            return json.loads(answer) if answer else None
        except ValueError:
            raise ServiceError(f"the server at {self.address.url} is not a faas service (status {status})") from None

    def exchange(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        *,
        key: str | None = None,
        wait: float = 0.0,
        away_max: float | None = None,
        answer_min: float | None = None,
        reconnects: bool = True,
        room_max: float = math.inf,
    ) -> tuple[int, bytes]:
        """Sends a request, retries it after transient failures, and returns the status and body.

        All times are in seconds. `wait` is how long the request asks the service to wait before responding, and is
        added to the timeout of each attempt. A response with status 429 is retried for up to `room_max`, and is then
        returned to the caller.

        Raises NoServiceError once every address has been tried, and the service has been unreachable, silent or
        `UNAVAILABLE` for `away_max`. If `reconnects` is false, network errors are not retried at the same address.
        Raises ServiceError instead of retrying if `is_wanted()` returns false. Raises TlsError at once if the TLS
        settings are wrong, and TimeoutError at the `deadline`.
        """
        outage = self.outage if away_max is None else None
        away_max = AWAY_SECONDS_MAX if away_max is None else away_max
        answer_min = ANSWER_SECONDS_MIN if answer_min is None else answer_min
        headers = dict(self.service.headers, **({"Idempotency-Key": key} if key else {}))
        pause = PAUSE_SECONDS_FIRST
        began_at = time.monotonic()
        give_up_at = began_at + away_max
        addresses, failures, timeouts = len(self.service.addresses), 0, 0
        while True:
            failure, seconds_left = None, _seconds_left()
            try:
                timeout = self._timeout(max(answer_min, give_up_at - time.monotonic()), timeouts, body)
                status, answer = self._once(method, path, body, headers, min(wait + timeout, seconds_left))
            except (OSError, http.client.HTTPException) as error:
                self.close()
                _seconds_left()  # An attempt that the deadline cut short is no reason to fail over.
                failure, is_final = self._no_service(error), not reconnects
                timeouts += isinstance(error, socket.timeout)
            else:
                if status in UNAVAILABLE:
                    why = f"status {status}: {sentence(status, answer)}"
                    failure = NoServiceError(f"the faas service at {self.address.url} is unavailable ({why})")
                    is_final = False
                else:
                    self._on_response(status, answer)
                    if status != 429 or time.monotonic() - began_at >= room_max:
                        return status, answer
                    give_up_at = time.monotonic() + away_max
                plan = "waiting until it has room" if status == 429 else "retrying"
                if away_max and self.service.record_retry(plan):
                    LOG.warning("%s: %s; %s", self.address.url, sentence(status, answer), plan)
            if failure:
                self.service.fail_over(self.address)
                failures += 1
                if failures % addresses:
                    continue
                if is_final or time.monotonic() >= give_up_at:
                    if outage is None:
                        raise failure
                    outage.record(failure)
            sleep(pause)
            pause = min(2 * pause, PAUSE_SECONDS_MAX)
            if not self.is_wanted():
                raise ServiceError("the request was abandoned because its futures are done")

    def _timeout(self, seconds_max: float, timeouts: int, body: bytes | None) -> float:
        """Returns the timeout of an attempt, after `timeouts` attempts have timed out."""
        if len(self.service.addresses) > 1:
            seconds_max = min(seconds_max, FAILOVER_SECONDS * 2 ** min(timeouts, 10))
        return seconds_max + len(body or b"") / UPLOAD_BYTES_PER_SECOND

    def _once(
        self, method: str, path: str, body: bytes | None, headers: dict[str, str], timeout: float
    ) -> tuple[int, bytes]:
        if self.address is not self.service.current:
            self.close()
            self.address = self.service.current
            self.http = self.address.connect()
        elif time.monotonic() - self.used_at > IDLE_SECONDS_MAX:
            self.close()
        self.http.timeout = timeout
        if self.http.sock:
            self.http.sock.settimeout(self.http.timeout)
        response = self._send(method, self.address.prefix + path, body, headers)
        self.used_at = time.monotonic()
        return response

    def _send(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
        try:
            self.http.request(method, path, body, headers)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            if self.http.sock is None or not (body or isinstance(self.http.sock, ssl.SSLSocket)):
                raise
            # The server may reject a large body or a client certificate early. Its response is still readable.
        response = self.http.getresponse()
        return response.status, response.read()

    def _on_response(self, status: int, answer: bytes) -> None:
        """Ends an outage, and raises an error if the response refuses the client's TLS settings or token."""
        if self.outage:
            self.outage.last_failure = None
        if status == 400 and answer.startswith(b"This port requires TLS"):
            raise TlsError(f"the service at {self.address.url} requires TLS: use an https:// URL")
        if status in (401, 403):
            if "Authorization" in self.service.headers:
                raise TokenError(f"the service at {self.address.url} does not accept this token")
            raise TokenError(
                f"the service at {self.address.url} requires a token: pass Client(token=...) or set RINGWISE_TOKEN"
            )

    def _no_service(self, error: Exception) -> NoServiceError:
        """Describes a network error. Raises TlsError if a retry cannot fix it."""
        if why := permanent_failure(error):
            raise TlsError(f"TLS with the service at {self.address.url} failed: {why}") from None
        url = self.service.url
        if isinstance(error, ConnectionRefusedError):
            return NoServiceError(f"no faas service answers at {url}: start one with `faas serve`")
        if type(error) is http.client.BadStatusLine:  # Its subclass RemoteDisconnected is a network error.
            return NoServiceError(f"the response of {self.address.url} is not HTTP: use the --port of `faas serve`")
        return NoServiceError(f"no faas service answers at {url} ({str(error) or type(error).__name__})")


def sentence(status: int, answer: Any) -> str:
    """Extracts the error message from a response."""
    if isinstance(answer, bytes):
        try:
            answer = json.loads(answer)
        except ValueError:
            answer = None
    detail = answer.get("detail") if isinstance(answer, dict) else None
    if isinstance(detail, list):  # One entry for each field that is wrong.
        places = [(".".join(str(part) for part in each.get("loc", [])[1:]), each.get("msg")) for each in detail]
        detail = "; ".join(f"{place}: {message}" for place, message in places)
    return str(detail or http.client.responses.get(status, f"status {status}"))
