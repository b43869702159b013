"""Transfers large arguments and results separately from the pickle. Each is identified by its hash and sent once.

A call or result has one list of hashes for its large parts. Buffers, such as those of arrays, use the out-of-band
mechanism of pickle protocol 5 and come first in the list. Large `bytes` objects are replaced by persistent IDs. A
persistent ID is an index that counts from the end of the list. It cannot count from the front, because the number of
buffers is not known until pickling ends.

If the pickle is still too large, it is sent as a buffer itself. The payload is then a small outer pickle that loads
this inner pickle.

A future among the arguments is an input of the task. It is replaced by a persistent ID with its index in the call's
list of inputs. An inner pickle is loaded without support for persistent IDs. That pickle therefore refers to each input
as if it were an out-of-band buffer, and the outer pickle passes the input in that buffer's place.
"""

from __future__ import annotations

import functools
import hashlib
import io
import operator
import pickle
import threading
import weakref
from collections.abc import Iterable
from typing import Any

from .connection import Connection, sentence
from .errors import RemoteError, ServiceError
from .futures import TaskFuture
from .pickler import SENT_CLASSES, Pickler, Reducer

DATA_BYTES_MIN = 1 << 20
# The largest pickle that the service accepts inline in a call.
PAYLOAD_BYTES_MAX = 30 << 20
PERSISTENT_ID = "ringwise.data"
INPUT_ID = "ringwise.input"
SET_CLASS_STATE = "_class_setstate"


class Data:
    """A snapshot of a large value's bytes, taken when a call was submitted."""

    __slots__ = ("__weakref__", "content", "sha256")

    def __init__(self, content: bytes, sha256: str) -> None:
        self.content, self.sha256 = content, sha256


class DataStore:
    """Keeps one copy of each large value for as long as a call may need to upload it."""

    def __init__(self) -> None:
        self.contents: weakref.WeakValueDictionary[str, Data] = weakref.WeakValueDictionary()
        self.lock = threading.Lock()

    def add(self, content: Any) -> tuple[Data, int]:
        """Returns the `Data` for `content`, and how much memory was added, in bytes (0 if it was already stored)."""
        size, owner = memoryview(content).nbytes, getattr(content, "obj", content)
        # Look for a stored copy first. Comparing the bytes with `startswith` is 20 times faster than hashing them.
        # Comparing them with `==` would not be that fast.
        for each in list(self.contents.values()):
            if len(each.content) == size and (each.content is owner or each.content.startswith(content)):
                return each, 0
        sha256 = hashlib.sha256(content).hexdigest()
        with self.lock:
            data = self.contents.get(sha256)
            if data is not None:
                return data, 0
            data = self.contents[sha256] = Data(bytes(content), sha256)
            return data, len(data.content)


class _Input(bytearray):
    """An empty buffer that stands for a value. An unpickler accepts any object in place of a writable buffer."""

    value: Any


def placeholder(value: Any) -> tuple[Any, ...]:
    """Reduces a value, such as a future, so that it is listed among the buffers instead of being pickled."""
    buffer = _Input()
    buffer.value = value
    return operator.getitem, ((pickle.PickleBuffer(buffer),), 0)


def out_of_band(parts: list[Any]) -> list[Any]:
    """Prepares the buffers of one pickle for being pickled within another."""
    return [pickle.PickleBuffer(each) if isinstance(each, (bytes, memoryview)) else each for each in parts]


def _is_in_band(buffers: list[Any], buffer: pickle.PickleBuffer) -> bool:
    try:
        content = buffer.raw()
    except BufferError:  # The buffer is not contiguous.
        return True
    if isinstance(content.obj, _Input):
        buffers.append(content.obj.value)
        return False
    if content.nbytes >= DATA_BYTES_MIN:
        buffers.append(content)
        return False
    return True


class _Pickler(Pickler):
    """Keeps large buffers and futures out of the pickle, and lists both in `buffers`."""

    def __init__(self, file: io.BytesIO, reducer: Reducer | None) -> None:
        self.buffers: list[Any] = []
        # A bound method would create a reference cycle, and keep all pickled objects alive until garbage collection.
        super().__init__(file, reducer, protocol=5, buffer_callback=functools.partial(_is_in_band, self.buffers))

    def reducer_override(self, value: Any) -> Any:
        return placeholder(value) if type(value) is TaskFuture else super().reducer_override(value)


class _BytesPickler(_Pickler):
    """Replaces large `bytes` objects and futures with persistent IDs.

    This pickler is ten times slower than `_Pickler`, because `persistent_id` is called for every object.
    """

    def __init__(self, file: io.BytesIO, reducer: Reducer | None) -> None:
        self.texts: list[bytes] = []
        self.inputs: dict[TaskFuture[Any], int] = {}
        self.futures: dict[str | None, TaskFuture[Any]] = {}
        self.numbers: dict[int, int] = {}
        super().__init__(file, reducer)

    def persistent_id(self, value: Any) -> Any:
        """Returns a persistent ID for a large `bytes` object or a future, and None for anything else."""
        if type(value) is TaskFuture:
            first = self.futures.setdefault(value._id, value)  # A task can have several futures.
            return INPUT_ID, self.inputs.setdefault(first, len(self.inputs))
        if type(value) is not bytes or len(value) < DATA_BYTES_MIN:
            return None
        if id(value) not in self.numbers:
            self.numbers[id(value)] = len(self.texts)
            self.texts.append(value)
        return PERSISTENT_ID, self.numbers[id(value)]


def dumps_with_buffers(value: Any, reducer: Reducer | None = None) -> tuple[bytes, list[Any], Pickler]:
    """Returns a value's pickle, a list of its large buffers and futures, and the pickler.

    The pickler's attributes list the functions and random number generators that were pickled by value.
    """
    file = io.BytesIO()
    pickler = _Pickler(file, reducer)
    pickler.dump(value)
    return file.getvalue(), list(pickler.buffers), pickler


class _Pickled:
    """A placeholder whose unpickling loads a second, large pickle and returns that pickle's value.

    The large pickle is sent as an out-of-band buffer, after the buffers that it uses.
    """

    def __init__(self, payload: bytes, buffers: list[Any]) -> None:
        self.parts = [*buffers, payload]

    def __reduce__(self) -> tuple[Any, ...]:
        *buffers, payload = out_of_band(self.parts)
        return functools.partial(pickle.loads, buffers=buffers), (payload,)


def dumps(value: Any, inputs: list[TaskFuture[Any]] | None = None) -> tuple[bytes, list[Any]]:
    """Returns a value's pickle and the large parts to send separately. Appends the value's futures to `inputs`."""
    payload, buffers, _ = dumps_with_buffers(value)
    return divide(value, payload, buffers, inputs, None)


def divide(
    value: Any, payload: bytes, buffers: list[Any], inputs: list[TaskFuture[Any]] | None, reducer: Reducer | None
) -> tuple[bytes, list[Any]]:
    """Completes `dumps`, given the result of `dumps_with_buffers`."""
    if len(payload) < DATA_BYTES_MIN and {memoryview}.issuperset(map(type, buffers)):
        return payload, buffers
    for form in (value, _Pickled(payload, buffers)):
        file = io.BytesIO()
        pickler = _BytesPickler(file, reducer)
        pickler.dump(form)
        if file.tell() <= PAYLOAD_BYTES_MAX:
            break
    if inputs is not None:
        inputs += pickler.inputs
    return file.getvalue(), [*pickler.buffers, *reversed(pickler.texts)]


class _Unpickler(pickle.Unpickler):
    def __init__(self, payload: bytes, contents: list[bytearray]) -> None:
        super().__init__(io.BytesIO(payload), buffers=contents)
        self.contents = contents

    def find_class(self, module: str, name: str) -> Any:
        """Keeps cloudpickle from overwriting a class of this process with the copy in a result.

        Overwriting would break the class: the copy's methods have different globals, and have lost their
        `Client.function` decorators.
        """
        found = super().find_class(module, name)
        if name == SET_CLASS_STATE and module.startswith("cloudpickle"):
            return lambda kind, state: kind if kind in SENT_CLASSES else found(kind, state)
        return found

    def persistent_load(self, pid: Any) -> Any:
        """Returns the `bytes` object for a persistent ID."""
        name, number = pid
        if name != PERSISTENT_ID:
            raise pickle.UnpicklingError(f"unknown kind of persistent ID: {name!r}")
        return bytes(self.contents[-1 - number])


def loads(payload: bytes, contents: list[bytearray]) -> Any:
    """Unpickles a value from its payload and its large parts."""
    is_plain = not contents and SET_CLASS_STATE.encode() not in payload
    return pickle.loads(payload) if is_plain else _Unpickler(payload, contents).load()


def upload(missing: Iterable[str], data: dict[str, Data], connection: Connection, **how: Any) -> None:
    """Uploads the data that the service lacks. `how` is passed to `Connection.exchange`."""
    for sha256 in missing:
        status, answer = connection.exchange("PUT", f"/data/{sha256}", data[sha256].content, **how)
        if status not in (200, 201):
            size = len(data[sha256].content)
            raise ServiceError(f"the service refuses an argument of {size:,} bytes: {sentence(status, answer)}")


def download(hashes: Iterable[str], connection: Connection) -> list[bytearray]:
    """Downloads the large parts of a result. They are mutable, so that arrays built on them are writable."""
    contents = []
    for sha256 in hashes:
        status, answer = connection.exchange("GET", f"/data/{sha256}")
        if status != 200:
            raise RemoteError(f"the service no longer has a part of the result: {sentence(status, answer)}")
        contents.append(bytearray(answer))
    return contents
