"""The calls of a `map` that have not been submitted yet.

A process pool reads all items before `map` returns, so a program may then close their file. The client must also accept
endless iterables, and a future for each item would need too much memory. It therefore reads a bounded number of further
items at once, and keeps their pickles in a temporary file. Any items after those are read when they are needed.
"""

from __future__ import annotations

import collections
import contextlib
import itertools
import marshal
import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Sized
from typing import IO, Any

from .pickling import PickledCall

# Reading ahead stops after this long, because it delays the first result.
READ_SECONDS_MAX = 5.0
# It also stops when the file has this size, or when the calls that cannot be written use this much memory. Those are
# the calls with futures or large buffers among their arguments.
FILE_BYTES_MAX, KEPT_BYTES_MAX = 256 << 20, 32 << 20
# The file is written and read in blocks of about this size. A backlog of less than a block needs no file.
BLOCK_BYTES = 256 << 10
# The approximate memory of a `PickledCall` without its contents.
CALL_BYTES = 250
# A program that maps over more items, such as `range(10**12)`, probably means to read only the first results.
SHORT_ITEMS_MAX = 10_000_000


class Spool:
    """A queue of pickled calls, each with its number of items. All calls are added before the first one is removed."""

    def __init__(self) -> None:
        self.file: IO[bytes] | None = None
        self.blocks: collections.deque[tuple[int, int]] = collections.deque()  # Each has an offset and a size.
        # The block that is being filled. An empty payload stands for the next call of `kept`.
        self.block: list[tuple[bytes, int]] = []
        self.kept: collections.deque[PickledCall] = collections.deque()
        self.file_bytes = self.block_bytes = self.kept_bytes = 0

    def add(self, call: PickledCall, items: int) -> bool:
        """Adds a call, and returns whether there is room for another."""
        if call.data or call.inputs:
            self.block.append((b"", items))
            self.kept.append(call)
            self.kept_bytes += call.size + CALL_BYTES
            return self.kept_bytes < KEPT_BYTES_MAX
        self.block.append((call.payload, items))
        self.block_bytes += call.size + CALL_BYTES
        return self.block_bytes < BLOCK_BYTES or (self._write_block() and self.file_bytes < FILE_BYTES_MAX)

    def take_block(self) -> list[tuple[PickledCall, int]]:
        """Removes and returns the oldest calls. The list is empty if none is left."""
        if self.file and self.blocks:
            offset, size = self.blocks[0]
            self.file.seek(offset)
            block = marshal.loads(self.file.read(size))
            self.blocks.popleft()
        else:
            block, self.block = self.block, []
        return [
            (PickledCall.of_payload(payload) if payload else self.kept.popleft(), items) for payload, items in block
        ]

    def _write_block(self) -> bool:
        """Moves the block to the file. If the disk is full or read-only, keeps the block and returns False."""
        import tempfile  # Most programs do not need this module, which is slow to import.

        content = marshal.dumps(self.block)
        try:
            if self.file is None:
                # The file has no buffer, which a forked child would flush a second time.
                self.file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115 (the finalizer closes it)
                weakref.finalize(self, self.file.close).atexit = False  # The client's exit handler still reads it.
            if self.file.write(content) != len(content):
                return False
        except OSError:
            return False
        self.blocks.append((self.file_bytes, len(content)))
        self.file_bytes += len(content)
        self.block, self.block_bytes = [], 0
        return True


class Backlog:
    """Turns the items of a `map` into pickled calls, in order. `pickle` pickles the arguments of one task."""

    def __init__(
        self, iterables: tuple[Iterable[Any], ...], chunksize: int, pickle: Callable[[tuple[Any, ...]], PickledCall]
    ) -> None:
        self.pickle, self.is_chunked = pickle, chunksize > 1
        self.is_sized = is_sized(iterables)
        self.is_endless = all(isinstance(each, (itertools.count, itertools.cycle)) for each in iterables)
        self.is_complete = False
        """Whether the iterables have been read to their end."""
        self.is_short = False
        """Whether all calls can be submitted at once. Only `read_ahead` sets it, so a `buffersize` is respected."""
        self.iterables = iterables
        self.ready: collections.deque[tuple[PickledCall, int]] = collections.deque()
        """The next calls, each with its number of items. See `refill`."""
        self.spool: Spool | None = None
        self.lists = [(each, len(each)) for each in iterables if isinstance(each, list)]
        self.items: Iterator[tuple[Any, ...]] = zip(*iterables)
        if self.is_chunked:
            self.items = _chunks(self.items, chunksize)
        self.unpickled: tuple[Any, ...] | None = None
        self.error: Exception | None = None

    def read_ahead(self, count: int, seconds_max: float) -> None:
        """Reads up to `count` calls into the spool. An error is raised later, when its item would have been read."""
        self.spool = spool = Spool()
        until = time.monotonic() + min(seconds_max, READ_SECONDS_MAX)
        try:
            for _ in range(0 if self.is_endless else count):
                call = self._read()
                if call is None or not spool.add(*call) or time.monotonic() >= until:
                    break
        except Exception as error:  # noqa: BLE001 (`refill` raises it)
            if self.unpickled is None:  # A failure to pickle may be transient, so `_read` tries again.
                self.error = error
        self.is_short = self.is_complete or self.error is not None or any(map(_is_short, self.iterables))

    def refill(self) -> bool:
        """Adds calls to `ready`, which must be empty. Returns False if there are no more."""
        if self.spool:
            self.ready.extend(self.spool.take_block())
            if self.ready:
                return True
            self.spool = None
        if self.error:
            raise self.error
        if call := self._read():
            self.ready.append(call)
        return call is not None

    def _read(self) -> tuple[PickledCall, int] | None:
        if self.is_complete:
            return None
        args = self.unpickled = self.unpickled or next(self.items, None)
        if args is None:
            if any(len(each) < length for each, length in self.lists):
                raise RuntimeError("a list was shortened before map had read all of its items: pass a copy to map")
            self.is_complete = True
            return None
        call = self.pickle(args)
        self.unpickled = None
        return call, len(args) if self.is_chunked else 1


def is_sized(iterables: tuple[Iterable[Any], ...]) -> bool:
    """Whether one of the iterables has a length, so that a `map` over them is finite."""
    return any(isinstance(iterable, Sized) for iterable in iterables)


def _is_short(iterable: Any) -> bool:
    with contextlib.suppress(Exception):  # Wrappers such as tqdm have a `__len__` that fails for a generator.
        return len(iterable) <= SHORT_ITEMS_MAX
    return False


def _chunks(items: Iterator[tuple[Any, ...]], size: int) -> Iterator[tuple[Any, ...]]:
    while chunk := tuple(itertools.islice(items, size)):
        yield chunk
