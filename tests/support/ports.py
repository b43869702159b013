"""Ports and addresses that stay free for one test, even while its server is down.

The kernel gives ephemeral ports to any process, and our programs pick random ports below 30,240. The ports here lie
outside both ranges. A test claims a port by binding an abstract Unix socket that is named after the port. The kernel
closes that socket when the pytest process exits.
The Rust tests of the programs use the same socket names, so Rust and Python tests do not collide.
"""

import contextlib
import pathlib
import random
import socket

EPHEMERAL_FIRST, EPHEMERAL_LAST = map(int, pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
SINGLE_PORTS = range(EPHEMERAL_FIRST - 2500, EPHEMERAL_FIRST)
RANGE_LENGTH = 150
RANGE_STARTS = range(EPHEMERAL_LAST + 1, 65_536 - RANGE_LENGTH, RANGE_LENGTH)

claims: dict[int, socket.socket] = {}


def claim(candidates: range = SINGLE_PORTS) -> int:
    """Returns a free port, which no other test gets until `release` is called or this process exits."""
    for port in random.SystemRandom().sample(candidates, len(candidates)):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as lock:
            lock.bind(f"\0ringwise-test-port-{port}")
            socket.create_server(("127.0.0.1", port)).close()
            claims[port] = lock.dup()
            return port
    raise AssertionError(f"no port in {candidates} is free")


def release(port: int) -> None:
    claims.pop(port).close()


def own_host() -> str:
    """Returns a loopback address that no other test uses.

    Clients do not occupy ports on this address either, because connections to it have the source address 127.0.0.1.
    """
    return "127.76.{}.{}".format(*divmod(claim(), 256))


def free_ports(count: int) -> list[int]:
    return [claim() for _ in range(count)]


def address(text: str) -> tuple[str, int]:
    """Parses `host:port`."""
    host, port = text.rsplit(":", 1)
    return host, int(port)


def addresses(text: str) -> list[tuple[str, int]]:
    """Parses `host:port`, `host:first-last` or `host:port,port`."""
    host, ports = text.rsplit(":", 1)
    if "-" in ports:
        first, last = ports.split("-")
        return [(host, port) for port in range(int(first), int(last) + 1)]
    return [(host, int(port)) for port in ports.split(",")]
