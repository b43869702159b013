"""A keep-alive connection to the service.

If the connection is lost, it is reopened and the request is resent, so that the client survives a restart of the
service. Requests that must not run twice carry an idempotency key.
"""

from __future__ import annotations

import http.client
import json
import logging
import math
import ssl
import time
import urllib.parse
from collections.abc import Callable
from typing import Any

from ._version import __version__
from .errors import NoServiceError, ServiceError, TlsError, TokenError
from .tls import TlsConnection, TlsSettings, permanent_failure

LOG = logging.getLogger("ringwise")

# How long requests are retried while a service that has responded before is unavailable. A restart with a large log
# takes several seconds.
AWAY_SECONDS_MAX = 60.0
# The minimum timeout of one attempt, in addition to any time that the service was asked to wait. If more of the retry
# period (`AWAY_SECONDS_MAX`) remains than this minimum, the remaining time is used as the timeout instead.
ANSWER_SECONDS_MIN = 10.0
# A connection that has been idle for longer than this is reopened before use. The server may have closed it, and the
# client would otherwise find out only after sending the request.
IDLE_SECONDS_MAX = 5.0
PAUSE_SECONDS_FIRST, PAUSE_SECONDS_MAX = 0.02, 1.0

# These statuses mean that the service is shutting down, that its disk is full, or that a proxy cannot reach it.
UNAVAILABLE = {502, 503, 504}


class Service:
    """The service's address, token and TLS settings."""

    def __init__(self, url: str, token: str | None, tls: TlsSettings | None = None) -> None:
        given = tls or TlsSettings()
        self.tls = given.with_environment()
        scheme = "https" if any(self.tls) else "http"
        parts = urllib.parse.urlsplit(url if "://" in url else f"{scheme}://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} is not a service URL such as http://127.0.0.1:8000")
        if any(given) and parts.scheme == "http":
            raise ValueError(f"the tls_* arguments need an https:// URL, not {url!r}")
        self.context = self.tls.context() if parts.scheme == "https" else None
        self.host, self.port = parts.hostname, parts.port
        self.prefix = parts.path.rstrip("/")
        self.url = urllib.parse.urlunsplit((parts.scheme, parts.netloc, self.prefix, "", ""))
        self.headers = {"Content-Type": "application/json", "User-Agent": f"ringwise/{__version__}"}
        if token:
            self.headers["Authorization"] = f"Bearer {token}"

    def connect(self) -> http.client.HTTPConnection:
        """Returns a new HTTP connection. Its socket is opened by the first request."""
        if self.context:
            return TlsConnection(self.host, self.port, self.context, self.tls.server_name)
        return http.client.HTTPConnection(self.host, self.port, timeout=AWAY_SECONDS_MAX)


class Connection:
    """One connection, for one thread at a time."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.http = service.connect()
        self.used_at = 0.0

    def close(self) -> None:
        """Closes the connection. The next request opens it again."""
        self.http.close()

    def ask(self, method: str, path: str, document: Any = None, **how: Any) -> tuple[int, Any]:
        """Sends a JSON request, and returns the status and the parsed response. `how` is passed to `exchange`."""
        body = None if document is None else json.dumps(document, separators=(",", ":")).encode()
        status, answer = self.exchange(method, path, body, **how)
        try:
            return status, json.loads(answer) if answer else None
        except ValueError:
            raise ServiceError(f"the server at {self.service.url} is not a faas service (status {status})") from None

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
        is_wanted: Callable[[], bool] = lambda: True,
        room_max: float = math.inf,
    ) -> tuple[int, bytes]:
        """Sends a request, retries it after transient failures, and returns the status and body.

        All times are in seconds. The timeout of each attempt is at least `answer_min` plus `wait`, where `wait` is how
        long the request asks the service to wait before responding. A response with status 429 is retried for up to
        `room_max`, and is then returned to the caller.

        Raises NoServiceError once the service has been unreachable, silent or `UNAVAILABLE` for `away_max`. If
        `reconnects` is false, NoServiceError is raised at the first network error. Raises ServiceError instead of
        retrying if `is_wanted()` returns false. Raises TlsError at once if the TLS settings are wrong.
        """
        away_max = AWAY_SECONDS_MAX if away_max is None else away_max
        answer_min = ANSWER_SECONDS_MIN if answer_min is None else answer_min
        headers = dict(self.service.headers, **({"Idempotency-Key": key} if key else {}))
        pause, is_reported = PAUSE_SECONDS_FIRST, False
        began_at = time.monotonic()
        give_up_at = began_at + away_max
        while True:
            try:
                timeout = wait + max(answer_min, give_up_at - time.monotonic())
                status, answer = self._once(method, path, body, headers, timeout)
            except (OSError, http.client.HTTPException) as error:
                self.close()
                if why := permanent_failure(error):
                    raise TlsError(f"TLS with the service at {self.service.url} failed: {why}") from None
                if not reconnects or time.monotonic() >= give_up_at:
                    raise self._no_service(error) from None
            else:
                now = time.monotonic()
                if status in UNAVAILABLE:
                    if now >= give_up_at:
                        why = f"status {status}: {sentence(status, answer)}"
                        raise NoServiceError(f"the faas service at {self.service.url} is unavailable ({why})")
                elif status == 400 and answer.startswith(b"This port requires TLS"):
                    raise TlsError(f"the service at {self.service.url} requires TLS: use an https:// URL")
                elif status == 429 and now - began_at < room_max:
                    give_up_at = now + away_max
                else:
                    self._check_token(status)
                    return status, answer
                if not is_reported:
                    plan = "waiting until it has room" if status == 429 else f"retrying for {away_max:.0f} s"
                    LOG.warning("%s: %s; %s", self.service.url, sentence(status, answer), plan)
                    is_reported = True
            if not is_wanted():
                raise ServiceError("the request was abandoned because its futures are done")
            time.sleep(pause)
            pause = min(2 * pause, PAUSE_SECONDS_MAX)

    def _once(
        self, method: str, path: str, body: bytes | None, headers: dict[str, str], timeout: float
    ) -> tuple[int, bytes]:
        if time.monotonic() - self.used_at > IDLE_SECONDS_MAX:
            self.close()
        self.http.timeout = timeout
        if self.http.sock:
            self.http.sock.settimeout(self.http.timeout)
        try:
            self.http.request(method, self.service.prefix + path, body, headers)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            if not body and not isinstance(self.http.sock, ssl.SSLSocket):
                raise
            # The server may reject a large body or a client certificate early. Its response is still readable.
        response = self.http.getresponse()
        answer = response.read()
        self.used_at = time.monotonic()
        return response.status, answer

    def _check_token(self, status: int) -> None:
        if status in (401, 403):
            if "Authorization" in self.service.headers:
                raise TokenError(f"the service at {self.service.url} does not accept this token")
            raise TokenError(
                f"the service at {self.service.url} requires a token: pass Client(token=...) or set RINGWISE_TOKEN"
            )

    def _no_service(self, error: Exception) -> NoServiceError:
        url = self.service.url
        if isinstance(error, ConnectionRefusedError):
            return NoServiceError(f"no faas service answers at {url}: start one with `faas serve`")
        return NoServiceError(f"no faas service answers at {url} ({error or type(error).__name__})")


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
