"""Task IDs that the client chooses, so that `submit` needs no round trip and a resent call cannot run twice.

A client may ask for a task before its call has reached the service: the task's future may belong to another client. The
last 32 bits of an ID therefore hold its creation time. If the service does not know a recent ID, the client waits for
the call. Of the remaining bits, 90 are random.
"""

from __future__ import annotations

import os
import time
import uuid

# How long a call may take to reach the service, for example behind a large upload or a failover.
ARRIVAL_SECONDS_MAX = 60
# The client waits at least this long for an unknown task even if its ID looks old, because the clocks of the two
# processes may differ.
ARRIVAL_SECONDS_MIN = 1

_VARIANTS = dict(zip("0123456789abcdef", "89ab" * 4))

# Random bits are read for this many IDs at once, because each read is a system call and hands the GIL to another thread.
_BATCH = 128
_RANDOM_BYTES = 12
_unused_bits: list[str] = []

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_unused_bits.clear)


def new() -> str:
    """Returns a new ID in the format of a version 4 UUID."""
    try:
        bits = _unused_bits.pop()
    except IndexError:
        bits, *others = os.urandom(_RANDOM_BYTES * _BATCH).hex(" ", _RANDOM_BYTES).split()
        _unused_bits.extend(others)
    return (
        f"{bits[:8]}-{bits[8:12]}-4{bits[13:16]}-{_VARIANTS[bits[16]]}{bits[17:20]}-{bits[20:]}{int(time.time()):08x}"
    )


def random_id() -> str:
    """Returns an ID for `apply_async(task_id=...)`."""
    return str(uuid.uuid4())


def parse(task_id: str | uuid.UUID) -> str:
    """Returns an ID as the service spells it. Raises ValueError if it is not a UUID."""
    try:
        return str(uuid.UUID(str(task_id).strip()))
    except ValueError:
        raise ValueError(
            f"{task_id!r} is not a task ID, which is a UUID: derive one from a name with uuid.uuid5()"
        ) from None


def arrival_seconds(task_id: str) -> float:
    """Returns how much longer the call with this ID may take to reach the service."""
    age = abs(time.time() - int(task_id[-8:], 16))
    return max(ARRIVAL_SECONDS_MIN, ARRIVAL_SECONDS_MAX - age)
