"""Starts nodes of the library's example `cluster`."""

import os
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.processes import Process
from support.programs import EXAMPLES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

KEY = "the key of the tests' clusters"


def launch(port: int, directory: Path, node: int = 0, link_ports: list[int] | None = None) -> Process:
    """Starts a single node, or the node with this number among those that listen at `link_ports`."""
    nodes = [node, ",".join(f"127.0.0.1:{each}" for each in link_ports)] if link_ports else []
    command = [EXAMPLES / "cluster", f"127.0.0.1:{port}", directory, *nodes]
    return Process(command, env=os.environ | {"CLUSTER_KEY": KEY})


def connect(port: int) -> redis.Redis:
    """Waits until the node serves. The client never repeats a command."""
    client = redis.Redis("127.0.0.1", port, protocol=2, socket_timeout=WAIT_SECONDS_MAX, retry=Retry(NoBackoff(), 0))

    def answers() -> bool:
        try:
            return bool(client.ping())
        except redis.ConnectionError:
            return False

    until(answers, "the node to serve")
    return client
