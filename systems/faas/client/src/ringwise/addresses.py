"""The addresses of a service, and the choice of the address that requests go to."""

from __future__ import annotations

import http.client
import math
import time
import urllib.parse
from collections.abc import Iterable

from ._version import __version__
from .tls import TlsConnection, TlsSettings

# Retries that are less than this far apart belong to the same incident, which is logged once.
INCIDENT_SECONDS = 10.0


class Address:
    """One URL of the service, with its TLS settings."""

    def __init__(self, url: str, given: TlsSettings) -> None:
        self.tls = given.with_environment()
        scheme = "https" if any(self.tls) else "http"
        parts = urllib.parse.urlsplit(url if "://" in url else f"{scheme}://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} is not a service URL such as http://127.0.0.1:8000")
        if any(given) and parts.scheme == "http":
            raise ValueError(f"the tls_* arguments need an https:// URL, not {url!r}")
        self.context = self.tls.context() if parts.scheme == "https" else None
        self.host, self.port = parts.hostname, parts.port
        self.authority = parts.netloc.rpartition("@")[2]
        self.prefix = parts.path.rstrip("/")
        self.url = urllib.parse.urlunsplit((parts.scheme, parts.netloc, self.prefix, "", ""))

    def connect(self) -> http.client.HTTPConnection:
        """Returns a new HTTP connection. Its socket is opened by the first request."""
        if self.context:
            return TlsConnection(self.host, self.port, self.context, self.tls.server_name)
        return http.client.HTTPConnection(self.host, self.port)


class Service:
    """The service's addresses and token.

    All connections use the address `current`. When one connection detects that this address has failed, all of them
    move to the next address.
    """

    def __init__(self, url: str | Iterable[str], token: str | None, tls: TlsSettings | None = None) -> None:
        urls = [each.strip() for each in (url if isinstance(url, str) else ",".join(url)).split(",")]
        self.addresses = [Address(each, tls or TlsSettings()) for each in dict.fromkeys(urls) if each]
        if not self.addresses:
            raise ValueError(f"{url!r} has no service URL such as http://127.0.0.1:8000")
        self.current = self.addresses[0]
        self.url = ",".join(address.url for address in self.addresses)
        self.retried_at: dict[str, float] = {}
        self.headers = {"Content-Type": "application/json", "User-Agent": f"ringwise/{__version__}"}
        if token:
            self.headers["Authorization"] = f"Bearer {token}"

    def fail_over(self, failed: Address) -> None:
        """Selects the next address, unless another connection has already switched away from `failed`."""
        if self.current is failed:
            self.current = self.addresses[(self.addresses.index(failed) + 1) % len(self.addresses)]

    def record_retry(self, kind: str) -> bool:
        """Records a retry by any connection.

        Returns True if the retry begins a new incident, which means that no retry of this kind was recorded in the last
        `INCIDENT_SECONDS`.
        """
        now = time.monotonic()
        previous, self.retried_at[kind] = self.retried_at.get(kind, -math.inf), now
        return now - previous >= INCIDENT_SECONDS
