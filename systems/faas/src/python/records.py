"""The records that the worker and a slot exchange over a Unix socket.

Numbers are little-endian, sizes in parentheses are in bytes, and each record has a 4-byte length prefix.

Hello, from the slot: launch number (8), which identifies the slot's process, and secret (16).

Task, from the worker: task ID (16), attempt (4), function ID (16), flags (1), code length (4), code, and finally the
pickled arguments. If the flag HAS_RETRIED is set, the number of retries so far (2) follows the code.
If the flag HAS_DATA is set, a count (2) and that many hashes (32 each) precede the arguments.
If HAS_ENV is set, a length (4) and the environment variables come next, each as NAME=VALUE and a zero byte. If
HAS_INPUTS is set, the number of inputs (4) is the last field before the arguments. Each input follows the task as a
record of its own, with a count (2) of hashes, the hashes, and a pickle.

Report, from the slot: task ID (16), attempt (4), outcome (1), failure kind (1), flags (1),
run time in microseconds (8), message length (2), output length (4), traceback length (4), number of hashes (2),
hashes (32 each), message, output, traceback, and finally the pickled value or exception. The flag 1 means that
the slot is about to exit.

A report with the outcome PRINTED may precede the final report. Its value field holds the last part of the task's
output, and its run time field holds the offset at which that part begins. Likewise, an application's slot may send
a report with the outcome LIMITED, whose run time field replaces the task's timeout.

A task that submits tasks connects to a second socket, on which the worker relays requests to the service.
On that socket, the hello is followed by a task ID (16), whether the slot exits after that task (1), and the
connection's purpose (1). After that come either HTTP requests or the IDs (16 each) of submitted tasks.

The hashes identify data that is stored in files. See data.py.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

TASK = struct.Struct("<16sI16sBI")
REPORT = struct.Struct("<16sIBBBQHIIH")
LENGTH = struct.Struct("<I")
COUNT = struct.Struct("<H")
HELLO = struct.Struct("<Q16s")
RELAY = struct.Struct("<16sBB")

COMPLETED, FAILED, PRINTED, LIMITED = 0, 1, 2, 3
RAISED, FUNCTION, ARGUMENTS, RESULT, OUTPUT = 1, 2, 3, 4, 8
HAS_CODE, FORGET_OTHERS, HAS_DATA, READS_DATA, HAS_ENV, HAS_INPUTS, HAS_RETRIED = 1, 2, 4, 8, 16, 32, 64

MESSAGE_MAX = 4096
HASH = 32
READ = 64 * 1024


class Task(NamedTuple):
    id: bytes
    attempt: int
    function: bytes
    flags: int
    code: memoryview
    data: list[str]
    payload: memoryview
    env: bytes
    inputs: Sequence[tuple[memoryview, list[str]]]
    retried: int | None


class Ended(NamedTuple):
    """The outcome of a task."""

    outcome: int
    kind: int
    message: str
    value: bytes
    ran_ns: int = 0
    traceback: bytes = b""
    data: tuple[str, ...] = ()


def id_text(uuid: bytes) -> str:
    digits = uuid.hex()
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"


def hello(launch: int, secret: bytes) -> bytes:
    return LENGTH.pack(HELLO.size) + HELLO.pack(launch, secret)


def task_of(record: memoryview, following: Iterator[memoryview]) -> Task:
    task, attempt, function, flags, length = TASK.unpack_from(record)
    at = TASK.size + length
    code, env, inputs = record[TASK.size : at], b"", []
    data: list[str] = []
    retried = None
    if flags & HAS_RETRIED:
        retried, at = COUNT.unpack_from(record, at)[0], at + COUNT.size
    if flags & HAS_DATA:
        data, at = read_hashes(record, at)
    if flags & HAS_ENV:
        variables, at = read_bytes(record, at)
        env = bytes(variables)
    if flags & HAS_INPUTS:
        count, at = LENGTH.unpack_from(record, at)[0], at + LENGTH.size
        for _ in range(count):
            each = next(following)
            hashes, start = read_hashes(each, 0)
            inputs.append((each[start:], hashes))
    return Task(task, attempt, function, flags, code, data, record[at:], env, inputs, retried)


def read_hashes(record: memoryview, at: int) -> tuple[list[str], int]:
    end = at + COUNT.size + COUNT.unpack_from(record, at)[0] * HASH
    return [record[each : each + HASH].hex() for each in range(at + COUNT.size, end, HASH)], end


def read_bytes(record: memoryview, at: int) -> tuple[memoryview, int]:
    end = at + LENGTH.size + LENGTH.unpack_from(record, at)[0]
    return record[at + LENGTH.size : end], end


def send_output(conn: socket.socket, task: Task, position: int, output: bytes) -> None:
    head = REPORT.pack(task.id, task.attempt, PRINTED, 0, False, position, 0, 0, 0, 0)
    conn.sendall(LENGTH.pack(len(head) + len(output)) + head + output)


def send_time_limit(conn: socket.socket, task: Task, seconds: float) -> None:
    head = REPORT.pack(task.id, task.attempt, LIMITED, 0, False, round(seconds * 1e6), 0, 0, 0, 0)
    conn.sendall(LENGTH.pack(len(head)) + head)


def send_report(conn: socket.socket, task: Task, ended: Ended, flags: int, output: bytes) -> None:
    outcome, kind, text, value, ran_ns, traceback, data = ended
    message = text.encode("utf-8", "replace")[:MESSAGE_MAX] if text else b""
    lengths = len(message), len(output), len(traceback), len(data)
    head = REPORT.pack(task.id, task.attempt, outcome, kind, flags, ran_ns // 1000, *lengths)
    if data:
        head += bytes.fromhex("".join(data))
    parts = head + message + output + traceback
    length = LENGTH.pack(len(parts) + len(value))
    if len(value) < READ:
        conn.sendall(length + parts + value)
    else:
        conn.sendall(length + parts)
        conn.sendall(value)


def received(conn: socket.socket) -> Iterator[memoryview]:
    """Yields the records from the worker. A large record is received into its own buffer."""
    held, at = b"", 0
    while True:
        left = len(held) - at
        if left >= 4:
            end = at + 4 + LENGTH.unpack_from(held, at)[0]
            if end <= len(held):
                record, at = memoryview(held)[at + 4 : end], end
                yield record
                continue
            if end - at > READ:
                whole = memoryview(bytearray(end - at))
                whole[:left] = memoryview(held)[at:]
                while left < len(whole):
                    got = conn.recv_into(whole[left:])
                    if got == 0:
                        return
                    left += got
                held, at = b"", 0
                yield whole[4:]
                continue
        more = conn.recv(READ)
        if not more:
            return
        held, at = (held[at:] + more if left else more), 0
