"""The encoding of a task's progress. Each update is one line of JSON in the task's live output, which the page shows."""

from __future__ import annotations

import json
import pickle
from typing import Any

from .pickling import loaded, text

# The service keeps the last 256 KiB of the output, which must contain a whole line.
LINE_BYTES_MAX = 64 * 1024


def encode(state: str, meta: Any) -> bytes:
    """As with Celery's default serializer, tuples become lists and keys become strings. Other data is pickled."""
    try:
        line = json.dumps({"state": state, "meta": meta})
    except TypeError:  # The pickle has its own field, because untrusted data in `meta` could imitate any marker.
        line = json.dumps({"state": state, "pickled": text(pickle.dumps(meta, 5))})
    if len(line) >= LINE_BYTES_MAX:
        raise ValueError(f"the state and meta of update_state() have {len(line)} bytes; the limit is {LINE_BYTES_MAX}")
    return line.encode() + b"\n"


def decode(output: str) -> tuple[str, Any] | None:
    """Returns the state and `meta` of the last complete line."""
    line = output.rpartition("\n")[0].rpartition("\n")[2]
    if not line.startswith('{"state": '):
        return None
    update = json.loads(line)
    return update["state"], loaded(update["pickled"], []) if "pickled" in update else update["meta"]
