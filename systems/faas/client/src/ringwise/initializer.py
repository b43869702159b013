"""The function that sets up each worker process of a client, as in `ProcessPoolExecutor`.

The initializer's pickle precedes the pickle of each registered function, so that a worker runs it before it loads the
function. An environment variable with the pickle's hash reserves processes for this initializer, because functions
with different variables never share a process.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Iterable
from typing import Any

from . import nested
from .forms import Forms
from .manifest import PROJECT

VARIABLE = "FAAS_INITIALIZER"
# These opcodes push values and discard them again, so the result is still a pickle of the function. On a worker that
# does not support initializers, loading it fails. See initializer.py of the worker.
_PREFIX, _POP = b"\x80\x04cringwise_slot.initializer\nPREFIX\n0B", b"0"


class Initializer:
    """A client's initializer. It is pickled at the first call, and again after an edited module was reloaded."""

    def __init__(self, function: Callable[..., object] | None, args: Iterable[Any], is_relayed: bool) -> None:
        if function is not None and not callable(function):
            raise TypeError("initializer must be a callable")
        self.function, self.args = function, () if function is None else tuple(args)
        self.is_inherited = is_relayed and function is None
        self.prefix = b""
        self.digest = ""
        self.reloads = 0  # The value of `PROJECT.reloads` when `prefix` was made.
        self.failure: BaseException | None = None
        """The error of the task during which the initializer failed. The client then accepts no more calls."""

    def added_to(self, settings: dict[str, Any]) -> dict[str, Any]:
        """Returns a function's settings with the initializer's variable. Raises the initializer's failure, if any."""
        if self.failure is not None:
            raise type(self.failure)(*self.failure.args) from self.failure
        # The processes of the earlier pickle have the old modules and their variables, so the new code needs others.
        reloads = PROJECT.reloads
        if (not self.prefix or self.reloads != reloads) and (code := self._pickled()):
            self.digest = hashlib.sha256(code).hexdigest()
            self.prefix = _PREFIX + struct.pack("<I", len(code)) + code + _POP
            self.reloads = reloads
        return {**settings, "env": {**settings.get("env", {}), VARIABLE: self.digest}} if self.prefix else settings

    def _pickled(self) -> bytes:
        if self.function is None:
            # The tasks that a task submits have the initializer of that task.
            return getattr(nested.RELAY, "initializer", b"") if self.is_inherited else b""
        PROJECT.manifest()
        code = Forms(self.function, "the initializer", self.args).dumps_whole()
        # Different projects must not share a process, even if both have an initializer such as `django.setup`.
        return b"\x80\x04C\x20" + PROJECT.latest.digest + _POP + code
