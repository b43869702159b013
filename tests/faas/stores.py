"""Provides empty stores of each kind, as values for `faas serve --store`."""

import contextlib
import tempfile
import uuid

from support.programs import DHT
from support.redis_server import Redis

from faas.cluster import Member

KINDS = ("memory", "log", "redis", "dht")


class Stores(contextlib.ExitStack):
    """Stores of one kind. With `redis` and `dht`, they share the server at `url` and differ in their key prefix."""

    def __init__(self, kind: str) -> None:
        super().__init__()
        self.kind = kind
        self.url = None
        if kind == "redis":
            self.url = "redis://{}:{}".format(*self.enter_context(Redis()).resp)
        elif kind == "dht":
            # On a busy machine, a script that stores a large value can run long enough to cause BUSY errors.
            command = [DHT, "serve", "--port", 0, "--busy-reply-threshold", 0]
            dht = self.enter_context(Member(self.new_folder(), "dht", *command))
            self.url = f"redis://{dht.keys['resp']}"

    def new_folder(self) -> str:
        return self.enter_context(tempfile.TemporaryDirectory(prefix="ringwise-store-"))

    def new(self) -> str:
        return "memory" if self.kind == "memory" else self.new_durable()

    def new_durable(self) -> str:
        """Returns a store that outlives its service. The log store stands in for `memory`."""
        return f"{self.url}?prefix={uuid.uuid4()}" if self.url else f"log:{self.new_folder()}"
