"""Sends concurrent pipelines on the same keys, and checks that one Redis could have given their results.

Every write appends a unique mark to a string. Each reply therefore reveals the version of the key that its request
found, which is the number of earlier writes, and the check needs no search.
"""

import collections
import contextlib
import dataclasses
import itertools
import math
import random
from collections.abc import Callable, Iterator

from support.resp import Closed, Error, Wire, decoded, encoded

CLIENTS = 6
KEYS = 24
MARK_BYTES = 8
# dht executes the longest pipelines as transactions, and lets the others hop from core to core.
LENGTHS = [1, 2, 3, 8, 16, 150]


class Violation(AssertionError):
    """No Redis could have given the results."""


@dataclasses.dataclass
class Operation:
    keys: list[bytes]
    # A read has no mark.
    mark: bytes | None
    sent_at: int
    answered_at: float = math.inf
    versions: list[int] = dataclasses.field(default_factory=list)

    def commands(self) -> list[list[bytes]]:
        if self.mark is None:
            return [[b"STRLEN" if len(self.keys) == 1 else b"MGET", *self.keys]]
        writes = [[b"APPEND", key, self.mark] for key in self.keys]
        return writes if len(writes) == 1 else [[b"MULTI"], *writes, [b"EXEC"]]

    def receive(self, wire: Wire) -> None:
        *_, reply = (decoded(wire.reply()) for _ in self.commands())
        assert not isinstance(reply, Error), reply
        values = reply if len(self.keys) > 1 else [reply]
        lengths = [value if isinstance(value, int) else len(value or b"") for value in values]
        self.versions = [length // MARK_BYTES - bool(self.mark) for length in lengths]

    def accesses(self) -> list[tuple[bytes, int]]:
        return list(zip(self.keys, self.versions, strict=True))


class History:
    """The operations of each client on keys that no other history uses."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.keys = [b"%d:%d" % (seed, number) for number in range(KEYS)]
        self.clients: list[list[Operation]] = [[] for _ in range(CLIENTS)]
        self.clock = itertools.count()

    def run(self, connect: Callable[[], Wire], rounds: int, crash: Callable[[], object] | None = None) -> None:
        """In each round, every client sends a pipeline. `crash` is called while the last pipelines are in progress."""
        with contextlib.ExitStack() as stack:
            wires = [stack.enter_context(connect()) for _ in self.clients]
            for _ in range(rounds):
                for wire, pipeline in self.send(wires, LENGTHS):
                    self.receive(wire, pipeline)
            if crash:
                sent = self.send(wires, [40, 600])
                wire, pipeline = sent[0]
                self.receive(wire, pipeline[:1])
                del pipeline[0]
                crash()
                for wire, pipeline in sent:
                    with contextlib.suppress(Closed):
                        self.receive(wire, pipeline)

    def send(self, wires: list[Wire], lengths: list[int]) -> list[tuple[Wire, list[Operation]]]:
        pipelines = [list(self.draw_pipeline(self.random.choice(lengths))) for _ in wires]
        requests = [
            b"".join(encoded(words) for each in pipeline for words in each.commands()) for pipeline in pipelines
        ]
        for wire, request, operations, pipeline in zip(wires, requests, self.clients, pipelines, strict=True):
            wire.send(request)
            operations += pipeline
        return list(zip(wires, pipelines, strict=True))

    def draw_pipeline(self, length: int) -> Iterator[Operation]:
        write_chance = self.random.choice([0, 0.5, 1])
        several_keys_chance = self.random.choice([0, 0, 0.1])
        for _ in range(length):
            now = next(self.clock)
            keys = self.random.sample(self.keys, 3 if self.random.random() < several_keys_chance else 1)
            yield Operation(keys, b"%0*d" % (MARK_BYTES, now) if self.random.random() < write_chance else None, now)

    def receive(self, wire: Wire, pipeline: list[Operation]) -> None:
        for operation in pipeline:
            operation.receive(wire)
            operation.answered_at = next(self.clock)

    def check(self, wire: Wire, may_lose_replies: bool = False) -> None:
        """Checks the replies, and that the server's data are the result of a prefix of the history."""
        values = [value or b"" for value in decoded(wire.ask("MGET", *self.keys))]
        marks = {
            key: {value[start : start + MARK_BYTES]: start // MARK_BYTES for start in range(0, len(value), MARK_BYTES)}
            for key, value in zip(self.keys, values, strict=True)
        }
        check_order([collections.deque(survivors(each, marks, may_lose_replies)) for each in self.clients])


def survivors(
    operations: list[Operation], marks: dict[bytes, dict[bytes, int]], may_lose_replies: bool
) -> Iterator[Operation]:
    """Yields the operations of one client that the data reflect. `marks` has the version that each stored write found."""
    lost = None
    for operation in operations:
        is_answered = operation.answered_at < math.inf
        versions = [marks[key][operation.mark] for key in operation.keys if operation.mark in marks[key]]
        if versions:
            if lost:
                raise Violation(f"{operation} has survived, but the earlier {lost} has not")
            if len(versions) < len(operation.keys) or (is_answered and versions != operation.versions):
                raise Violation(f"{operation} is stored as {versions}")
            yield dataclasses.replace(operation, versions=versions)
        elif operation.mark or (is_answered and any(seen > len(marks[key]) for key, seen in operation.accesses())):
            if is_answered and not may_lose_replies:
                raise Violation(f"{operation} was lost")
            lost = lost or operation
        elif is_answered and not lost:
            yield operation


def check_order(queues: list[collections.deque[Operation]]) -> None:
    """Checks that a serial order explains all versions, keeps the order of each client, and respects real time."""
    unread = collections.Counter(
        access for queue in queues for each in queue if not each.mark for access in each.accesses()
    )
    versions: collections.Counter[bytes] = collections.Counter()

    def is_ready(operation: Operation) -> bool:
        # A write must wait for all reads of the version that it replaces. No choice among the ready ones is then wrong.
        return all(operation.sent_at < queue[0].answered_at for queue in queues) and all(
            versions[key] == version and not (operation.mark and unread[key, version])
            for key, version in operation.accesses()
        )

    while queues := [queue for queue in queues if queue]:
        ready = next((queue for queue in queues if is_ready(queue[0])), None)
        if ready is None:
            raise Violation(f"no serial order can continue with one of {[queue[0] for queue in queues]}")
        operation = ready.popleft()
        if operation.mark:
            versions.update(operation.keys)
        else:
            unread.subtract(operation.accesses())
