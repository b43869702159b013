"""Large parts of arguments and results, which are stored in files named by their SHA-256.

A task or report has one list of hashes for its large parts. Buffers, such as those of arrays, use the out-of-band
mechanism of pickle protocol 5. Their hashes come first in the list, in the order in which the pickle uses them. A large
`bytes` object is replaced by the persistent ID ("ringwise.data", n), where n is the position of its hash, counted from
the end of the list.

If the pickle is too large even without these parts, the pickle itself is stored as a buffer. The payload is then a
small pickle that loads the stored one.
"""

from __future__ import annotations

import hashlib
import io
import mmap
import os
import pickle
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

PIECE_MIN = 1024 * 1024
KIND = "ringwise.data"
OUT = "data-out"
TAKEN_SECONDS_MAX = 10.0  # How long `Writer.wait` waits for the worker to take the files of a result.


def loads(payload: Any, folder: str, hashes: Sequence[str]) -> Any:
    paths = [os.path.join(folder, name) for name in hashes]
    return Reader(payload, paths).load()


class Reader(pickle.Unpickler):
    def __init__(self, payload: Any, paths: list[str]) -> None:
        super().__init__(io.BytesIO(payload), buffers=mapped(paths))
        self.paths = paths

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("__builtin__", "__main__"):  # This is dill's name for the globals of a script.
            return vars(sys.modules["__main__"])
        return super().find_class(module, name)

    def persistent_load(self, id: Any) -> Any:
        kind, number = id
        if kind != KIND or not 0 <= number < len(self.paths):
            raise pickle.UnpicklingError("the pickle refers to data that was not sent")
        with open(self.paths[-1 - number], "rb") as file:
            return file.read()


def mapped(paths: list[str]) -> Iterator[mmap.mmap]:
    for path in paths:
        with open(path, "rb") as file:
            yield mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)


class Pickled:
    """Wraps a value whose pickle is too large for a payload, so that the pickle is sent as an out-of-band buffer."""

    def __init__(self, value: Any, base: Any) -> None:
        self.buffers: list[pickle.PickleBuffer] = []
        file = io.BytesIO()
        base(file, protocol=5, buffer_callback=self.keep).dump(value)
        self.payload = pickle.PickleBuffer(file.getvalue())

    def keep(self, buffer: pickle.PickleBuffer) -> bool:
        is_small = buffer.raw().nbytes < PIECE_MIN
        if not is_small:
            self.buffers.append(buffer)
        return is_small

    def __reduce__(self) -> tuple[Any, ...]:
        return partial(pickle.loads, buffers=self.buffers), (self.payload,)


class Writer:
    """Writes the large parts of results to files. The worker reads and deletes the files when it gets the report."""

    def __init__(self, place: str, payload_max: int) -> None:
        self.place, self.payload_max = os.path.join(place, OUT), payload_max
        self.untaken: set[str] = set()

    def dumps(self, value: Any, pickler: Any) -> tuple[bytes, tuple[str, ...]]:
        """Tries the standard pickler first, and falls back to `pickler`, which can pickle by value but is slow."""
        try:
            return self.dumps_by(value, pickle.Pickler)
        except Exception:
            if pickler is None:
                raise
        return self.dumps_by(value, pickler.Pickler)

    def dumps_by(self, value: Any, base: Any) -> tuple[bytes, tuple[str, ...]]:
        payload, names = self.divide(value, base)
        if len(payload) <= self.payload_max:
            return payload, names
        del payload
        self.remove(names)
        return self.divide(Pickled(value, base), pickle.Pickler)

    def divide(self, value: Any, base: Any) -> tuple[bytes, tuple[str, ...]]:
        """Pickles a value and writes its large parts to files. Returns the pickle and the hashes of the parts."""
        written: set[str] = set()
        buffers: list[str] = []
        pieces: list[str] = []

        def keep(buffer: pickle.PickleBuffer) -> bool:
            raw = buffer.raw()
            if raw.nbytes < PIECE_MIN:
                return True
            buffers.append(self.write(raw, written))
            return False

        class Pickler(base):  # type: ignore[misc]
            def persistent_id(_, value: Any) -> Any:
                if type(value) is not bytes or len(value) < PIECE_MIN:
                    return None
                pieces.append(self.write(value, written))
                return KIND, len(pieces) - 1

        file = io.BytesIO()
        try:
            Pickler(file, protocol=5, buffer_callback=keep).dump(value)
        except BaseException:
            self.remove(written)
            raise
        return file.getvalue(), tuple(buffers + pieces[::-1])

    def write(self, piece: Any, written: set[str]) -> str:
        """Writes one part and returns its hash. `written` holds the hashes already written for this result."""
        name = hashlib.sha256(piece).hexdigest()
        if name in written:
            return name
        while name in self.untaken:
            # An earlier result has a file of this name. Wait until the worker has taken that file, because the worker
            # would otherwise delete the new one.
            self.wait()
        os.makedirs(self.place, mode=0o700, exist_ok=True)
        with open(os.path.join(self.place, name), "wb") as file:
            written.add(name)
            self.untaken.add(name)
            file.write(piece)
        return name

    def remove(self, names: Iterable[str]) -> None:
        for name in names:
            self.untaken.discard(name)
            try:
                os.unlink(os.path.join(self.place, name))
            except OSError:
                pass

    def forget_taken(self) -> None:
        if self.untaken:
            self.untaken = {name for name in self.untaken if os.path.exists(os.path.join(self.place, name))}

    def wait(self) -> None:
        """Waits for the worker to take the files. Call this before the slot exits, or the files are lost."""
        until = time.monotonic() + TAKEN_SECONDS_MAX
        while self.untaken and time.monotonic() < until:
            time.sleep(0.005)
            self.forget_taken()
