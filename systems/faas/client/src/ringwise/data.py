"""Large arguments and results travel beside the pickle, named by the hash of their bytes, so each content travels once.

Buffers, such as those of arrays, are out of band as pickle's protocol 5 has it. Long `bytes` are persistent ids, numbered from
the end of the list of hashes: the buffers come first there, and their number is known last. A pickle that is too long without
those is a buffer itself, of one that loads it.
"""

from __future__ import annotations

import functools
import hashlib
import io
import pickle
import threading
import weakref
from collections.abc import Iterable
from typing import Any

from .connection import Connection, Service, sentence
from .errors import RemoteError, ServiceError
from .pickler import SENT_CLASSES, Pickler

DATA_BYTES_MIN = 1 << 20
# The service takes no longer pickles within a call.
PAYLOAD_BYTES_MAX = 30 << 20
PERSISTENT_ID = "ringwise.data"
SET_CLASS_STATE = "_class_setstate"


class Data:
    """The bytes of one content, as they were when a call was submitted."""

    __slots__ = ("__weakref__", "content", "sha256")

    def __init__(self, content: bytes, sha256: str) -> None:
        self.content, self.sha256 = content, sha256


class DataStore:
    """One copy of each content, for as long as calls need it to be sent."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.contents: weakref.WeakValueDictionary[str, Data] = weakref.WeakValueDictionary()
        self.lock = threading.Lock()
        self.supported: bool | None = None

    def is_supported(self) -> bool:
        """Whether the service takes data beside calls. An older one has no such route, and gets all in the payload."""
        with self.lock:
            if self.supported is None:
                connection = Connection(self.service)
                status, _ = connection.ask("GET", "/data/none")
                connection.close()
                self.supported = status == 422  # That is no hash, says one that knows the route.
            return self.supported

    def add(self, content: Any) -> tuple[Data, int]:
        """The data of these bytes, and how many bytes more that are in memory."""
        size, owner = memoryview(content).nbytes, getattr(content, "obj", content)
        for each in list(self.contents.values()):  # Comparing takes a twentieth of hashing; `==` would take as long.
            if len(each.content) == size and (each.content is owner or each.content.startswith(content)):
                return each, 0
        sha256 = hashlib.sha256(content).hexdigest()
        with self.lock:
            data = self.contents.get(sha256)
            if data is not None:
                return data, 0
            data = self.contents[sha256] = Data(bytes(content), sha256)
            return data, len(data.content)


def _is_in_band(buffers: list[memoryview], buffer: pickle.PickleBuffer) -> bool:
    try:
        content = buffer.raw()
    except BufferError:  # It does not lie in one piece.
        return True
    if content.nbytes >= DATA_BYTES_MIN:
        buffers.append(content)
        return False
    return True


class _Pickler(Pickler):
    """Leaves out long buffers."""

    def __init__(self, file: io.BytesIO) -> None:
        self.buffers: list[memoryview] = []
        # By a method it would refer to itself, and keep all that it has pickled until the garbage collector comes.
        super().__init__(file, protocol=5, buffer_callback=functools.partial(_is_in_band, self.buffers))


class _BytesPickler(_Pickler):
    """Leaves out long `bytes`, too. It is asked about every object, which takes ten times as long."""

    def __init__(self, file: io.BytesIO) -> None:
        self.texts: list[bytes] = []
        self.numbers: dict[int, int] = {}
        super().__init__(file)

    def persistent_id(self, value: Any) -> Any:
        """Pickle's question whether an object stands elsewhere."""
        if type(value) is not bytes or len(value) < DATA_BYTES_MIN:
            return None
        if id(value) not in self.numbers:
            self.numbers[id(value)] = len(self.texts)
            self.texts.append(value)
        return PERSISTENT_ID, self.numbers[id(value)]


def dumps_with_buffers(value: Any) -> tuple[bytes, list[Any], Pickler]:
    """A value as a pickle, its long buffers, and the pickler, which lists what went by value."""
    file = io.BytesIO()
    pickler = _Pickler(file)
    pickler.dump(value)
    return file.getvalue(), list(pickler.buffers), pickler


class _Pickled:
    """Loaded, it is the value of another pickle, which is beside this one, behind the `count` buffers that belong to it."""

    def __init__(self, count: int) -> None:
        self.count = count

    def __reduce__(self) -> tuple[Any, ...]:
        *buffers, payload = (pickle.PickleBuffer(bytearray()) for _ in range(self.count + 1))
        return functools.partial(pickle.loads, buffers=buffers), (payload,)


def dumps(value: Any) -> tuple[bytes, list[Any]]:
    """A value as a pickle, and the contents that belong beside it."""
    payload, buffers, _ = dumps_with_buffers(value)
    if len(payload) < DATA_BYTES_MIN:
        return payload, buffers
    file = io.BytesIO()
    bytes_pickler = _BytesPickler(file)
    bytes_pickler.dump(value)
    if file.tell() > PAYLOAD_BYTES_MAX:
        return pickle.dumps(_Pickled(len(buffers)), 5, buffer_callback=lambda _: None), [*buffers, payload]
    return file.getvalue(), [*bytes_pickler.buffers, *reversed(bytes_pickler.texts)]


class _Unpickler(pickle.Unpickler):
    def __init__(self, payload: bytes, contents: list[bytearray]) -> None:
        super().__init__(io.BytesIO(payload), buffers=contents)
        self.contents = contents

    def find_class(self, module: str, name: str) -> Any:
        """Keeps cloudpickle from overwriting a class of this process with the copy in a result.

        The methods of the copy have other globals, and they are no longer decorated with `Client.function`.
        """
        found = super().find_class(module, name)
        if name == SET_CLASS_STATE and module.startswith("cloudpickle"):
            return lambda kind, state: kind if kind in SENT_CLASSES else found(kind, state)
        return found

    def persistent_load(self, pid: Any) -> Any:
        """Pickle's question for an object that stands elsewhere."""
        name, number = pid
        if name != PERSISTENT_ID:
            raise pickle.UnpicklingError(f"there is nothing of the kind {name!r}")
        return bytes(self.contents[-1 - number])


def loads(payload: bytes, contents: list[bytearray]) -> Any:
    """The value of a pickle and what belongs beside it."""
    is_plain = not contents and SET_CLASS_STATE.encode() not in payload
    return pickle.loads(payload) if is_plain else _Unpickler(payload, contents).load()


def upload(missing: Iterable[str], data: dict[str, Data], connection: Connection) -> None:
    """Sends what the service has not got."""
    for sha256 in missing:
        status, answer = connection.exchange("PUT", f"/data/{sha256}", data[sha256].content)
        if status not in (200, 201):
            size = len(data[sha256].content)
            raise ServiceError(f"the service refuses an argument of {size:,} bytes: {sentence(status, answer)}")


def download(hashes: Iterable[str], connection: Connection) -> list[bytearray]:
    """What belongs beside a result; in arrays it can be written to."""
    contents = []
    for sha256 in hashes:
        status, answer = connection.exchange("GET", f"/data/{sha256}")
        if status != 200:
            raise RemoteError(f"the service no longer has a part of the result: {sentence(status, answer)}")
        contents.append(bytearray(answer))
    return contents
