"""Simulates the machines of a cluster with network namespaces on one bridge, so that a test can cut their connections.

The caller must first enter `unshared()`, which tests do through the fixture `own_network`, so that the bridge is in a
namespace of its own. This module needs root and iproute2. `drop_packets` also needs iptables.
"""

import contextlib
import ctypes
import os
import subprocess
from collections.abc import Iterable, Iterator

from support.timeouts import WAIT_SECONDS_MAX

CLONE_FS, CLONE_NEWNS, CLONE_NEWNET = 0x200, 0x20000, 0x40000000
libc = ctypes.CDLL(None, use_errno=True)


def check_call(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextlib.contextmanager
def unshared() -> Iterator[None]:
    """Moves this thread into new network and mount namespaces during the block. Only the loopback interface is up.

    Threads and processes that start within the block inherit the namespaces. Threads that exist already do not.
    """
    with open("/proc/thread-self/ns/net") as network, open("/proc/thread-self/ns/mnt") as mounts:
        folder = os.getcwd()
        check_call(libc.unshare(CLONE_NEWNET | CLONE_NEWNS))
        try:
            subprocess.run(["mount", "--make-rprivate", "/"], check=True, timeout=WAIT_SECONDS_MAX)
            ip("link set lo up")
            yield
        finally:
            # A thread cannot change its mount namespace while it shares its working directory with other threads.
            check_call(libc.unshare(CLONE_FS))
            check_call(libc.setns(mounts.fileno(), CLONE_NEWNS))
            check_call(libc.setns(network.fileno(), CLONE_NEWNET))
            os.chdir(folder)


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True, timeout=WAIT_SECONDS_MAX)


def host(machine: int) -> str:
    return f"10.77.0.{machine}"


def name(machine: int) -> str:
    return f"ringwise-{os.getpid()}-{machine}"


def inside(machine: int) -> list[str]:
    """Returns the prefix that runs a command on a machine. The prefix creates no extra process."""
    return ["ip", "netns", "exec", name(machine)]


@contextlib.contextmanager
def network(machines: Iterable[int]) -> Iterator[None]:
    """Creates the machines for the duration of the block. The caller itself can reach all of them."""
    with contextlib.ExitStack() as stack:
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


def drop_packets(machine: int, senders: Iterable[int]) -> None:
    """Makes a machine silently drop all packets from `senders`. This replaces the machine's earlier rules."""
    rules = "".join(f"-A INPUT -s {host(sender)} -j DROP\n" for sender in senders)
    command = [*inside(machine), "iptables-restore"]
    subprocess.run(command, input=f"*filter\n{rules}COMMIT\n", text=True, check=True, timeout=WAIT_SECONDS_MAX)
