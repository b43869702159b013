"""One side of the comparison: a faas service with one core, a client, and a worker that acts only when it is told to."""

import contextlib
import hashlib
import json
import os
import pickle
import re
import socket
import struct
import uuid
from typing import Any

from support.ports import address
from support.timeouts import WAIT_SECONDS_MAX

from faas.server import Faas
from faas.worker import ACK, JOIN, NEW_TASK, OPENING, REGISTRATION, RESULT_READY, counted, frame, text

DATA, INPUTS = 10, 15
SPEAKS_VERSION_4, WELCOME_WITH_VERSION = 0xE000, 3
HAS_CODE, HAS_DATA, HAS_MORE = 1, 2, 0x80
SLOTS = 1000

# The fields that depend on the clock, or on when a worker's statistics are published.
VARYING = {"accepted_at", "breakdown", "ran_us", "starts_at", "elapsed_s", "worker", "worker_id", "workers", "slots"}
# The IDs that the test chooses, and the aliases, are not UUIDs of version 4.
GENERATED = re.compile(r"\b[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")
ALIAS = re.compile(r"00000000-0000-0001-0000-[0-9a-f]{12}")

Reply = tuple[int, Any]


class ScriptedWorker:
    """Takes every task that is ready, and holds it until the test reports an outcome."""

    def __init__(self, address: tuple[str, int]) -> None:
        self.socket = socket.create_connection(address, timeout=WAIT_SECONDS_MAX)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")
        self.attempts: dict[bytes, list[bytes]] = {}
        self.inputs: dict[bytes, bytes] = {}
        # The names of the classes that the worker reports with an exception.
        self.classes = b""
        identity = uuid.uuid4().bytes + struct.pack("<BHHI", 2, SLOTS, 0, os.getpid())
        abilities = text("3.11.0") + text("") + text("") + struct.pack("<H", SPEAKS_VERSION_4) + text("")
        self.socket.sendall(OPENING + frame(REGISTRATION, identity + abilities) + frame(JOIN))
        assert self.file.read(len(OPENING)) == OPENING
        kind, welcome = self.read_frame()
        assert (kind, welcome[0]) == (ACK, WELCOME_WITH_VERSION), welcome
        self.session = welcome[5:13]

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def read_frame(self) -> tuple[int, bytes]:
        length, kind = struct.unpack("<IBxxx", self.file.read(8))
        return kind, self.file.read(length)

    def take(self, attempt: bytes) -> list[bytes]:
        """Waits for an attempt, given as its task's ID and its number. Returns its payload, data IDs and inputs."""
        while attempt not in self.attempts:
            kind, body = self.read_frame()
            if kind == INPUTS:
                self.inputs[body[:20]] = body[20:]
            elif kind == NEW_TASK:
                self.read_tasks(body)
        return self.attempts.pop(attempt)

    def read_tasks(self, body: bytes) -> None:
        def split(rest: bytes, length_bytes: int, item_bytes: int = 1) -> tuple[bytes, bytes]:
            end = length_bytes + item_bytes * int.from_bytes(rest[:length_bytes], "little")
            return rest[length_bytes:end], rest[end:]

        while body:
            attempt, flags, body = body[:20], body[40], body[41:]
            if flags & HAS_CODE:
                _, body = split(body, 4)
            payload, body = split(body, 4)
            data, body = split(body, 2, 32) if flags & HAS_DATA else (b"", body)
            self.attempts[attempt] = [payload, data, self.inputs.pop(attempt, b"")]

    def report(self, attempt: bytes, outcome: str, value: bytes, printed: bytes, data: bytes) -> None:
        """Reports that an attempt has `completed` or `failed`, or was `lost`. A result may refer to `data`."""
        digest = hashlib.sha256(data).digest()
        before = frame(DATA, digest + struct.pack("<QQ", len(data), 0) + data) if data else b""
        exception = (b"\x80\x04B" + counted(self.classes) + b"0" if self.classes else b"") + pickle.dumps(
            ValueError(value)
        )
        end = {
            "completed": bytes([HAS_MORE if data else 0]) + counted(value),
            "failed": bytes([1 | HAS_MORE, 1]) + text("ValueError: no") + counted(exception),
            "lost": bytes([2, 4]) + text("its slot was killed"),
        }[outcome]
        end += counted(printed)
        if end[0] & HAS_MORE:
            end += counted(b"Traceback" if outcome == "failed" else b"")
            end += struct.pack("<H", 1) + digest if data else struct.pack("<H", 0)
        self.socket.sendall(before + frame(RESULT_READY, self.session + attempt + struct.pack("<QQ", 0, 1) + end))


class Service(contextlib.ExitStack):
    """Replaces each ID that the service generates with an alias, so that the replies of two services can be compared."""

    def __init__(self, store: str, options: list[str], core: int) -> None:
        super().__init__()
        options = [*options, "--cores", str(core), "--dispatch-port", "0", "--heartbeat-timeout", "10m"]
        self.faas = Faas(*options, store=store).start()
        self.callback(self.faas.kill)
        self.connect()
        self.worker = ScriptedWorker(self.faas.dispatch)
        self.callback(self.worker.close)
        self.aliases: dict[str, str] = {}
        self.ids: dict[str, str] = {}

    def connect(self) -> None:
        # The standard library's HTTP client would take most of the test's time.
        self.http = self.enter_context(socket.create_connection(address(self.faas.keys["http"]), WAIT_SECONDS_MAX))
        self.responses = self.enter_context(self.http.makefile("rb"))

    def ask(self, method: str, path: str, body: object = None, key: str | None = None) -> Reply:
        self.send(method, path, body, key)
        return self.receive()

    def send(self, method: str, path: str, body: object = None, key: str | None = None) -> None:
        def resolve(words: str) -> bytes:
            return ALIAS.sub(lambda found: self.ids[found[0]], words).encode()

        content = b"" if body is None else body if isinstance(body, bytes) else resolve(json.dumps(body))
        head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        head += f"Idempotency-Key: {key}\r\n" if key else ""
        self.http.sendall(resolve(f"{head}Content-Length: {len(content)}\r\n\r\n") + content)

    def receive(self) -> Reply:
        status = int(self.responses.readline().split()[1])
        fields = dict(line.lower().strip().split(b": ", 1) for line in iter(self.responses.readline, b"\r\n"))
        received = self.responses.read(int(fields[b"content-length"]))
        if fields.get(b"connection") == b"close":
            self.connect()
        if fields[b"content-type"] == b"application/octet-stream":
            return status, hashlib.sha256(received).hexdigest()
        words = GENERATED.sub(lambda found: self.alias(found[0]), received.decode())
        words = words.replace("for the whole store", "for each core")
        return status, json.loads(words, object_hook=without_varying)

    def alias(self, real: str) -> str:
        if real not in self.aliases:
            self.aliases[real] = str(uuid.UUID(int=(1 << 64) + len(self.aliases)))
            self.ids[self.aliases[real]] = real
        return self.aliases[real]

    def attempt(self, task: str, number: int) -> bytes:
        return uuid.UUID(self.ids.get(task, task)).bytes + struct.pack("<I", number)


def without_varying(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name not in VARYING}
