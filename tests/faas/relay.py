"""A TCP relay that counts bytes, and can limit the bandwidth or break its connections."""

import contextlib
import socket
import threading
import time

MB = 1_000_000


class Relay:
    """Forwards connections to the service at `address`.

    `sent` counts the bytes that the service sends, and `returned` counts the bytes that the service receives.
    """

    def __init__(self, address, bytes_per_second=None):
        self.address, self.rate = address, bytes_per_second
        self.sent = self.returned = 0
        self.connections, self.is_down = [], False
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"tcp://127.0.0.1:{self.listener.getsockname()[1]}"

    def __enter__(self):
        threading.Thread(target=self.accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    @contextlib.contextmanager
    def outage(self):
        """Closes all connections, and also each new one during the block."""
        self.is_down = True
        for connection in self.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        yield
        self.is_down = False

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                worker = self.listener.accept()[0]
                if self.is_down:
                    worker.close()
                    continue
                service = socket.create_connection(self.address)
                self.connections.append(worker)
                for way in ((service, worker, "sent"), (worker, service, "returned")):
                    threading.Thread(target=self.carry, args=way, daemon=True).start()

    def carry(self, source, target, counter):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                setattr(self, counter, getattr(self, counter) + len(data))
                target.sendall(data)
                if self.rate:
                    time.sleep(len(data) / self.rate)
        for each in (source, target):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            each.close()  # Otherwise a peer that is still sending would block.
