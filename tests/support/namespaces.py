"""Simulates the machines of a cluster with network namespaces on one bridge, so that a test can cut their connections.

A script must first call `unshared()` of _server.py, so that the bridge is in a namespace of its own. This module needs
root and iproute2. `drop_packets` also needs iptables.
"""

import contextlib
import os
import subprocess
from collections.abc import Iterable, Iterator


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def host(machine: int) -> str:
    return f"10.77.0.{machine}"


def name(machine: int) -> str:
    return f"ringwise-{os.getpid()}-{machine}"


def inside(machine: int) -> list[str]:
    """Returns the prefix that runs a command on a machine. The prefix creates no extra process."""
    return ["ip", "netns", "exec", name(machine)]


@contextlib.contextmanager
def network(machines: Iterable[int]) -> Iterator[None]:
    """Creates the machines for the duration of the block. The script itself can reach all of them."""
    with contextlib.ExitStack() as stack:
        ip("link set lo up")
        ip("link add bridge type bridge")
        stack.callback(ip, "link del dev bridge")
        ip(f"addr add {host(254)}/24 dev bridge")
        # Give the bridge a fixed MAC address. By default, it takes the lowest MAC address of its ports, which could
        # change when a machine is unplugged.
        ip("link set dev bridge address 02:00:00:00:00:fe up")
        for machine in machines:
            ip(f"netns add {name(machine)}")
            stack.callback(ip, f"netns del {name(machine)}")
            ip(f"link add out{machine} type veth peer name eth0 netns {name(machine)}")
            stack.callback(ip, f"link del out{machine}")
            ip(f"link set out{machine} master bridge up")
            ip(f"-n {name(machine)} link set lo up")
            ip(f"-n {name(machine)} addr add {host(machine)}/24 dev eth0")
            ip(f"-n {name(machine)} link set eth0 up")
        yield


def set_plugged(machine: int, is_plugged: bool) -> None:
    """Connects a machine to the bridge, or cuts it off from everything. Its network interface stays up either way."""
    ip(f"link set out{machine} {'master bridge' if is_plugged else 'nomaster'}")


def drop_packets(machine: int, senders: Iterable[int]) -> None:
    """Makes a machine silently drop all packets from `senders`. This replaces the machine's earlier rules."""
    rules = "".join(f"-A INPUT -s {host(sender)} -j DROP\n" for sender in senders)
    subprocess.run([*inside(machine), "iptables-restore"], input=f"*filter\n{rules}COMMIT\n", text=True, check=True)
