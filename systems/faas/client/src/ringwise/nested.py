"""Client-side support for nested tasks, which are tasks that other tasks submit.

Within a task, requests go to the worker's relay, which forwards them to the service. The task therefore needs no
network, URL or token. A decorated function or a client that is sent to a worker is rebuilt there to use that relay.
"""

from __future__ import annotations

import http.client
import operator
import pickle
import re
import sys
from collections.abc import Callable
from typing import Any

from .addresses import Address, Service
from .generators import NamedModule
from .tls import TlsSettings

# The worker's relay (see nested.py of the worker), or None outside a worker.
RELAY: Any = getattr(sys, "_ringwise_relay", None)

# Submitting a task at a greater nesting depth than this raises RecursionError. The limit is below the number of waiting
# tasks that one worker can hold.
DEPTH_MAX = 200
PRIORITY_MAX = 10

# A task learns its depth and priority from this prefix of its pickled arguments. The prefix's pickle opcodes push the
# two numbers and discard them again, so every worker can load the pickle.
_LINEAGE = b"\x80\x04(I%d\nI%d\n1"
_LINEAGE_PATTERN = re.compile(rb"\x80\x04\(I(\d+)\nI(-?\d+)\n1")


class _RelayConnection(http.client.HTTPConnection):
    def connect(self) -> None:
        self.sock = RELAY.connect()
        self.sock.settimeout(self.timeout)


class _RelayAddress(Address):
    def connect(self) -> http.client.HTTPConnection:
        return _RelayConnection(self.host)


class RelayedService(Service):
    """The service of the worker that runs this task."""

    def __init__(self) -> None:
        super().__init__("http://worker", None)
        self.current = self.addresses[0] = _RelayAddress(self.url, TlsSettings())


def uses_relay(url: object, has_credentials: bool) -> bool:
    """Whether a new client uses the relay. Only a task that may use the network can choose another service.

    A client at the top level of a project module is the program's own, which would use the relay if it were copied.
    """
    if RELAY is None:
        return False
    return not (url and RELAY.has_network) or RELAY.is_importing_project() and not has_credentials


def with_lineage(service: Service, payload: bytes, fields: dict[str, Any]) -> tuple[bytes, dict[str, Any]]:
    """Returns a call's payload and fields with its depth and priority.

    A child task gets a higher priority than its parent, up to `PRIORITY_MAX`. The children of a running parent
    therefore start before further parents do, so only a few parents wait for their children at any time.
    """
    depth, priority = 0, fields.get("priority")
    if isinstance(service, RelayedService):
        parent = _LINEAGE_PATTERN.match(RELAY.task.payload)
        depth, least = (int(parent[1]) + 1, min(int(parent[2]) + 1, PRIORITY_MAX)) if parent else (1, 1)
        if depth > DEPTH_MAX:
            raise RecursionError(f"tasks may submit tasks only to a depth of {DEPTH_MAX}")
        priority = least if priority is None else max(priority, least)
        fields = {**fields, "priority": priority}
    return (_LINEAGE % (depth, priority) + payload if isinstance(priority, int) else payload), fields


class _Attribute:
    """A function of a module, which is looked up in the process that unpickles or calls it."""

    def __init__(self, module: str, name: str, *default: Any) -> None:
        self.arguments = NamedModule(module), name, *default

    def __call__(self, *args: Any) -> Any:
        return pickle.loads(pickle.dumps(self))(*args)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, self.arguments


def reduce_function(function: Callable[..., Any], options: dict[str, Any]) -> tuple[Any, ...]:
    """Pickles a decorated function. Outside a worker, it unpickles as the plain function."""
    return _Attribute("sys", "_ringwise_function", operator.itemgetter(0)), ((function, options),)


def reduce_client() -> tuple[Any, ...]:
    """Pickles a client for a worker, without its address or token."""
    return _Attribute("ringwise_slot.nested", "client"), ()
