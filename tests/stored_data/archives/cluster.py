"""The directories of three nodes of the library's example `cluster`. The facts have the value of each key."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import redis
from library.cluster import connect, launch
from support.ports import claim
from support.waiting import until

NODES = 3
# The library compacts a core's log after 64 MiB. These values compress well, so the archive stays small.
FILLER = b"x" * (1 << 20)
FILLER_WRITES = 70
FIRST_SEGMENT = "00000000.wal"


@contextlib.contextmanager
def running(folder: Path) -> Iterator[list[redis.Redis]]:
    """The nodes get new addresses at each start, and are killed at the end."""
    ports, link_ports = [claim() for _ in range(NODES)], [claim() for _ in range(NODES)]
    with contextlib.ExitStack() as stack:
        for node, port in enumerate(ports):
            stack.enter_context(launch(port, folder / f"node{node}", node, link_ports))
        yield [connect(port) for port in ports]


def write(folder: Path) -> dict[str, dict[str, str]]:
    """The early keys end up in snapshots, and the late ones in the entries after them."""
    values = {}

    def store(client: redis.Redis, prefix: str) -> None:
        for number in range(50):
            values[f"{prefix}{number}"] = str(client.incrby(f"{prefix}{number}", number + 1))

    def has_compacted() -> bool:
        """A compaction removes the first segment of the log that has the filler."""
        logs = folder.glob("node*/logs/entries.*/core-*")
        return sum(not (log / FIRST_SEGMENT).exists() for log in logs) == NODES

    with running(folder) as clients:
        store(clients[0], "early")
        for _ in range(FILLER_WRITES):
            clients[1].set("filler", FILLER)
        until(has_compacted, "a compaction")
        clients[1].delete("filler")
        store(clients[2], "late")
    return {"values": values}


def read(where: Path, facts: dict[str, dict[str, str]]) -> list[str]:
    """Checks all keys, increases each, and checks them again after a kill."""
    values = facts["values"]
    for _ in range(2):
        with running(where) as clients:
            if wrong := [key for key, value in values.items() if clients[0].get(key) != value.encode()]:
                return wrong
            values = {key: str(clients[1].incr(key)) for key in values}
    return []


ARCHIVES = {"cluster": (write, read)}
