"""The Redis servers and faas processes of one test of a shared store."""

import contextlib
from pathlib import Path
from typing import Any

import redis
from support.programs import FAAS
from support.redis_server import Redis

from faas.cluster import Member
from faas.server import Faas


class Deployment(contextlib.ExitStack):
    """Its processes keep their files in `folder`, and are killed when it is closed."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.count = 0

    def redis(self, **options: object) -> Redis:
        server = self.enter_context(Redis(**options))
        server.at = "{}:{}".format(*server.resp)
        server.ask = self.enter_context(redis.Redis(*server.resp, protocol=2)).execute_command
        return server

    def dispatcher(self, *options: object, **variables: str) -> Member:
        self.count += 1
        name = f"dispatcher-{self.count}"
        return self.enter_context(Member(self.folder, name, FAAS, "dispatcher", *options, **variables))

    def serve(self, *options: object, **variables: str) -> Faas:
        service = Faas(*options, mode=None, store=None, TMPDIR=str(self.folder), **variables).start()
        self.callback(service.kill)
        return service

    def serve_with_worker(self, store: str, *options: object, worker: dict[str, Any] | None = None) -> Faas:
        service = self.serve("--store", store, "-m", "push", *options)
        self.callback(service.worker(**worker or {}).stop)
        return service


def check_works(service: Faas) -> None:
    assert service.call(service.register(abs), -7) == ("COMPLETED", 7)
