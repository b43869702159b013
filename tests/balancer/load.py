"""Keeps a balancer with demo replicas under load while a test changes something."""

import asyncio
from collections.abc import Callable

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

REQUEST = b"GET /home HTTP/1.1\r\nHost: test\r\n\r\n"


def content_length(head: bytes) -> int:
    return int(head.lower().split(b"\r\ncontent-length:")[1].split()[0])


class Load:
    """Connections that repeat a request. A connection is replaced if a response announces its end.

    `done` counts the responses, `failed` lists the errors, and `bodies` has the greeting of each replica that answered.
    """

    def __init__(self, where: tuple[str, int], connections: int) -> None:
        self.where, self.connections = where, connections
        self.running = True
        self.done = 0
        self.failed: list[object] = []
        self.bodies: set[bytes] = set()

    async def ask(self) -> None:
        while self.running:
            reader, writer = await asyncio.open_connection(*self.where)
            head = b""
            try:
                while self.running and b"connection: close" not in head.lower():
                    writer.write(REQUEST)
                    async with asyncio.timeout(WAIT_SECONDS_MAX):
                        head = await reader.readuntil(b"\r\n\r\n")
                        body = await reader.readexactly(content_length(head))
                    self.done += 1
                    self.bodies.add(body)
                    if head.split()[1] != b"200":
                        self.failed.append(head + body)
            except (OSError, EOFError) as error:
                self.failed.append(error)
            finally:
                writer.close()

    def await_responses(self, count: int) -> None:
        """Waits for this many further responses."""
        goal = self.done + count
        until(lambda: self.done >= goal, lambda: f"{count} more responses; the failures are {self.failed[:5]}")

    def run(self, work: Callable[[], object]) -> None:
        """Calls `work` in another thread once responses are arriving, and sends requests until it returns."""

        async def both() -> None:
            asking = [asyncio.create_task(self.ask()) for _ in range(self.connections)]
            try:
                await asyncio.to_thread(self.await_responses, self.connections)
                await asyncio.to_thread(work)
            finally:
                self.running = False
                await asyncio.gather(*asking)

        asyncio.run(both())
