"""Lets a task submit tasks: provides the package `ringwise`, and connects it to the worker, which relays its requests."""

from __future__ import annotations

import contextlib
import importlib
import importlib.machinery
import os
import socket
import sys
import types
from typing import Any

from . import records

REQUESTS, CHILDREN = 0, 1


class ClientImporter:
    """Imports the worker's copy of `ringwise`, never an installed copy, whose version may not support the relay."""

    def __init__(self, modules: list[tuple[str, str]]) -> None:
        self.sources = {"ringwise" if name == "__init__" else f"ringwise.{name}": source for name, source in modules}

    def find_spec(self: Any, name: str, path: Any = None, target: Any = None) -> Any:
        if name not in self.sources:
            return None
        return importlib.machinery.ModuleSpec(name, self, is_package=name == "ringwise")

    def create_module(self, _: Any) -> None:
        return None

    def exec_module(self, module: types.ModuleType) -> None:
        exec(compile(self.sources[module.__name__], f"<{module.__name__}>", "exec"), module.__dict__)


class Relay:
    """The slot's side of the relay. The client package finds this object as `sys._ringwise_relay`."""

    def __init__(self) -> None:
        self.path = ""
        self.has_network = self.is_used = False
        self.pid = 0
        self.hello = self.initializer = b""
        self.manifest: tuple[dict[str, str], bytes, bytes] = {}, b"", b""  # The manifest of the running task.
        self.packages: set[str] = set()  # The clients' local packages that this process has imported by name.
        self.is_importing_project = lambda: False
        self.task: records.Task | None = None
        self.children: socket.socket | None = None
        self.shared_client: Any = None

    def install(self, config: dict[str, Any]) -> None:
        """Sets up the relay in the process that forks the slots, so that every slot inherits it."""
        self.path, self.has_network = os.path.join(config["directory"], "relay"), config["network"]
        with contextlib.suppress(FileNotFoundError):  # The socket does not exist under `faas doctor`.
            os.chmod(self.path, 0o666)  # Slots may run as other users. They authenticate with their secrets.
        sys.meta_path.insert(0, ClientImporter(config.get("client", [])))
        vars(sys).update(_ringwise_relay=self, _ringwise_function=decorated)

    def connect(self, purpose: int = REQUESTS) -> socket.socket:
        """Opens a connection to the worker. The slot must then exit after this task."""
        if self.task is None:
            raise RuntimeError("on a worker, only a running task can use the service")
        self.is_used = True
        conn = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        conn.connect(self.path)
        conn.sendall(self.hello + records.RELAY.pack(self.task.id, os.getpid() == self.pid, purpose))
        return conn

    def add_child(self, task_id: str) -> None:
        """Registers a child task, which the worker must cancel if the running task is stopped."""
        self.children = self.children or self.connect(CHILDREN)
        self.children.sendall(bytes.fromhex(task_id.replace("-", "")))

    def finish_calls(self) -> None:
        """Submits the remaining calls and waits for callbacks, as the exit of a program would."""
        if self.is_used:
            sys.modules["ringwise.client"]._at_exit()

    def end_task(self) -> None:
        self.task = None
        if self.shared_client is not None:
            self.shared_client._is_shut = False  # A cached function keeps this client for its next task.


RELAY = Relay()


def client() -> Any:
    """Returns the slot's shared client. A `Client` that was pickled with a task is unpickled as this client."""
    if RELAY.shared_client is None:
        RELAY.shared_client = importlib.import_module("ringwise").Client()
    return RELAY.shared_client


def decorated(parts: tuple[Any, dict[str, Any]]) -> Any:
    """Rebuilds a pickled `ringwise.Function`. Without cloudpickle, the function can only be called directly."""
    function, options = parts
    try:
        return client().function(function, **options)
    except ImportError:
        return function
