"""Finds processes and their descendants in /proc."""

import collections
import os
from collections.abc import Iterable
from pathlib import Path


def read(pid: int, name: str) -> str:
    """Returns a file of the process, or an empty string if the process is gone."""
    try:
        return Path(f"/proc/{pid}/{name}").read_bytes().decode(errors="replace")
    except OSError:
        return ""


def status_fields(pid: int) -> list[str]:
    """Returns the fields of `stat` that follow the name: the state, the parent's ID, and so on."""
    return read(pid, "stat").rpartition(")")[2].split()


def cpu_ticks(pid: int) -> int:
    """Returns the CPU time of the process, in clock ticks."""
    return sum(map(int, status_fields(pid)[11:13]))


def command_of(pid: int) -> list[str]:
    return read(pid, "cmdline").split("\0")


def descendants(pid: int) -> list[int]:
    by_parent = collections.defaultdict(list)
    for each in map(int, filter(str.isdigit, os.listdir("/proc"))):
        if fields := status_fields(each):
            by_parent[int(fields[1])].append(each)
    found = list(by_parent[pid])
    for child in found:
        found += by_parent[child]
    return found


def children(pid: int) -> list[tuple[int, str]]:
    """Returns the ID and the command line of each descendant."""
    return [(each, " ".join(command_of(each))) for each in descendants(pid)]


def alive(pids: Iterable[int]) -> list[int]:
    """Returns the processes that are still running. A zombie does not count."""
    return [pid for pid in pids if status_fields(pid)[:1] not in ([], ["Z"])]
