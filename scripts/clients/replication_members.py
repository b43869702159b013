"""Tests the membership of a replicated cluster: each mistake of an operator is either handled correctly or refused.

replication_members.py DHT

The tests run concurrently, because they spend most of their time waiting for elections.
"""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import json
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import traceback
from typing import TYPE_CHECKING

import redis
from _ports import EPHEMERAL_FIRST, own_host
from _server import address, ready, stop

if TYPE_CHECKING:
    from collections.abc import Callable

DHT = str(pathlib.Path(sys.argv[1]).resolve())
SECONDS_MAX = 60


class Machine:
    """A temporary directory, and the nodes that run in it. A node is named after its data directory."""

    def __init__(self, folder: str) -> None:
        self.folder = pathlib.Path(folder)
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.addresses: dict[str, str] = {}
        # Each node has its own address, so that nothing takes its ports while it is down.
        self.hosts: dict[str, str] = collections.defaultdict(own_host)

    def launch(self, name: str, options: str) -> subprocess.Popen[str]:
        words = [DHT, "serve", "--data", name, "--listen", self.hosts[name], "--log-segment", "1mb", *options.split()]
        if "--port" not in words:
            words += ["--port", "0"]
        with (self.folder / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen(
                words, cwd=self.folder, stdout=subprocess.PIPE, stderr=log, text=True
            )
        return self.processes[name]

    def start(self, name: str, options: str = "--key-file key") -> None:
        self.addresses[name] = ready(self.launch(name, options), "dht")["resp"]

    def joining(self, name: str) -> str:
        return f"--key-file key --join {self.addresses[name]}"

    def start_three(self) -> None:
        """Starts the nodes a, b and c. Node a has the key `apples` from before it was replicated."""
        self.start("a", "")
        self.client("a").set("apples", 5)
        stop(self.processes["a"])
        self.start("a")
        self.start("b", self.joining("a"))
        self.start("c", self.joining("a"))
        self.expect_members("a", "b", "c")

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def client(self, name: str) -> redis.Redis:
        return redis.Redis(*address(self.addresses[name]), socket_timeout=SECONDS_MAX)

    def run(self, words: str, status: int = 0) -> str:
        done = subprocess.run(
            [DHT, *words.split()], cwd=self.folder, check=False, capture_output=True, text=True, timeout=2 * SECONDS_MAX
        )
        assert done.returncode == status, done
        return done.stderr if status else done.stdout

    def cluster(self, name: str, words: str, status: int = 0) -> str:
        return self.run(f"cluster {words} --server {self.addresses[name]}", status)

    def expect_members(self, *names: str) -> dict[str, int]:
        """Waits until these nodes form a healthy cluster, and returns their numbers."""
        deadline = time.monotonic() + SECONDS_MAX
        while True:
            members = json.loads(self.cluster(names[0], f"status --json --wait {SECONDS_MAX}s"))["members"]
            numbers = {member["address"]: member["node"] for member in members}
            if sorted(member["address"] for member in members) == sorted(self.addresses[name] for name in names):
                return {name: numbers[self.addresses[name]] for name in names}
            assert time.monotonic() < deadline, members
            time.sleep(0.05)

    def expect_data(self, name: str) -> None:
        """Checks the node's own copy of the data, by making it the leader."""
        self.cluster(name, f"transfer {self.addresses[name]}")
        assert self.client(name).get("apples") == b"5"

    def expect_exit(self, name: str, reason: str) -> None:
        assert self.processes[name].wait(SECONDS_MAX) > 0
        assert reason in (self.folder / f"{name}.log").read_text()

    def expect_refusal(self, name: str, options: str, reason: str) -> None:
        self.launch(name, options)
        self.expect_exit(name, reason)


def a_wiped_node_becomes_a_new_member(machine: Machine) -> None:
    machine.start_three()
    for number, name in enumerate("abc", 4):
        machine.kill(name)
        shutil.rmtree(machine.folder / name)
        options = "--key-file key" if name == "a" else machine.joining("a")
        machine.start(name, f"{options} --port {address(machine.addresses[name])[1]}")
        assert machine.expect_members(name, *set("abc") - {name})[name] == number
        machine.expect_data(name)


def a_member_keeps_its_number_at_a_new_address(machine: Machine) -> None:
    machine.start_three()
    numbers, old = machine.expect_members("a", "b", "c"), machine.addresses["b"]
    stop(machine.processes["b"])
    shutil.copytree(machine.folder / "b", machine.folder / "copy")
    machine.start("b", machine.joining("a"))
    assert machine.addresses["b"] == old, "with --port 0, a node keeps its ports"
    machine.hosts["copy"] = machine.hosts["b"]
    machine.expect_refusal("copy", machine.joining("a"), "is a copy of that of the node at")
    stop(machine.processes["b"])
    (machine.folder / "b/ports").unlink()
    machine.start("b", machine.joining("a"))
    assert machine.expect_members("a", "b", "c") == numbers
    machine.expect_data("b")


def a_node_picks_new_ports_if_its_link_port_is_taken(machine: Machine) -> None:
    old = ready(machine.launch("a", "--key-file key"), "dht")
    assert all(address(old[name])[1] < EPHEMERAL_FIRST for name in ("resp", "links", "frame", "metrics")), old
    stop(machine.processes["a"])
    with socket.create_server(address(old["links"])):
        new = ready(machine.launch("a", "--key-file key"), "dht")
    assert address(new["links"])[1] == address(new["resp"])[1] + 10_000, new
    assert new["resp"] != old["resp"] and new["frame"] == old["frame"], (old, new)


def foreign_nodes_are_refused_and_keep_their_data(machine: Machine) -> None:
    for name, options in [("plain", ""), ("other", "--key-file key")]:
        machine.start(name, options)
        machine.client(name).set(name, 1)
        stop(machine.processes[name])
    machine.start_three()
    machine.expect_refusal("new", machine.joining("a").replace("-file key", "-file wrong"), "different cluster key")
    machine.expect_refusal("plain", machine.joining("a"), "holds unrelated data")
    machine.expect_refusal("other", machine.joining("a"), "belongs to another cluster")
    machine.expect_refusal("other", "", "start the node with its --key-file")
    for name in ("plain", "other"):
        assert "1 keys in all" in machine.run(f"check {name}")
        assert name in machine.run(f"export {name}")
    machine.expect_members("a", "b", "c")
    machine.expect_data("a")


def the_leader_can_be_removed(machine: Machine) -> None:
    machine.start_three()
    machine.start("d", machine.joining("c"))
    numbers = machine.expect_members("a", "b", "c", "d")
    assert "is not a reachable voter" in machine.cluster("a", f"transfer {numbers['d']}", 1)
    assert "has no node 99" in machine.cluster("a", "remove 99", 1)
    assert "apples" in machine.run(f"export {machine.addresses['d']}")
    machine.cluster("b", "transfer")
    machine.expect_data("a")
    machine.cluster("a", f"remove {numbers['a']}")
    machine.expect_exit("a", "has been removed")
    assert machine.processes["a"].returncode == 2, "systemd would restart the node"
    assert "--server" in machine.cluster("a", "status", 5)
    machine.expect_refusal("a", "--key-file key", "has been removed")
    machine.expect_members("b", "c", "d")
    machine.expect_data("d")


def a_survivor_recovers_only_on_request(machine: Machine) -> None:
    machine.start_three()
    machine.expect_data("c")
    assert "needs no recovery" in machine.cluster("c", "recover --accept-data-loss", 1)
    machine.kill("a")
    machine.kill("b")
    machine.kill("c")
    machine.start("c", machine.joining("a"))
    assert "has no leader" in machine.cluster("c", "status", 1)
    assert "--accept-data-loss" in machine.cluster("c", "recover", 2)
    machine.cluster("c", "recover --accept-data-loss")
    machine.expect_data("c")
    machine.expect_refusal("b", machine.joining("c"), "was replaced by `dht cluster recover`")
    for name in "de":
        machine.start(name, machine.joining("c"))
    machine.expect_members("c", "d", "e")
    machine.expect_data("e")


def contradictory_options_are_refused(machine: Machine) -> None:
    for options, reason in [
        ("--durability batch", "leave out --durability batch"),
        ("--cluster-announce node --cluster-client-port 0", "leave out --cluster-client-port"),
        ("--core-port 0", "leave out --core-port"),
        ("--port none", "needs TCP"),
        ("--port 65000", "set --link-port"),
    ]:
        machine.expect_refusal("a", f"--key-file key {options}", reason)
    machine.expect_refusal("a", "--join 127.0.0.1:1", "needs --key-file")
    (machine.folder / "redis.conf").write_text("appendonly yes\nappendfsync everysec\n")
    (machine.folder / "appendonly.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$6\r\napples\r\n$1\r\n5\r\n")
    machine.start("a", "--config redis.conf --key-file key")
    assert machine.client("a").config_get("appendfsync") == {"appendfsync": "always"}
    for name in "bc":
        machine.start(name, f"--config redis.conf {machine.joining('a')}")
    machine.expect_members("a", "b", "c")
    machine.expect_data("b")


def different_options_are_reported(machine: Machine) -> None:
    machine.start_three()
    assert "Warning" not in machine.cluster("a", "status")
    machine.client("b").config_set("maxmemory", 1 << 30)
    deadline = time.monotonic() + SECONDS_MAX
    while 'maxmemory is "1073741824" instead of "0"' not in machine.cluster("a", "status"):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    assert "has other options than this node" in (machine.folder / "a.log").read_text()


def a_first_node_without_its_key_creates_no_second_cluster(machine: Machine) -> None:
    machine.start_three()
    port = machine.addresses["a"].rsplit(":", 1)[1]
    machine.kill("a")
    shutil.rmtree(machine.folder / "a")
    machine.start("a", f"--key-file new-key --port {port} --frame-port 0 --metrics-port 0")
    # This waits for longer than the creation of a cluster would take.
    machine.cluster("a", "status", status=1)
    assert "creates no cluster while a node with a different cluster key" in (machine.folder / "a.log").read_text()


TESTS = [
    a_first_node_without_its_key_creates_no_second_cluster,
    different_options_are_reported,
    a_wiped_node_becomes_a_new_member,
    a_member_keeps_its_number_at_a_new_address,
    a_node_picks_new_ports_if_its_link_port_is_taken,
    foreign_nodes_are_refused_and_keep_their_data,
    the_leader_can_be_removed,
    a_survivor_recovers_only_on_request,
    contradictory_options_are_refused,
]


def passes(test: Callable[[Machine], None]) -> bool:
    with tempfile.TemporaryDirectory(prefix="ringwise-members-") as folder, contextlib.ExitStack() as cleanup:
        machine = Machine(folder)
        cleanup.callback(lambda: [machine.kill(name) for name in machine.processes])
        try:
            test(machine)
        except (AssertionError, OSError, redis.RedisError, subprocess.SubprocessError):
            logs = "".join(f"{log.name}:\n{log.read_text()}" for log in sorted(machine.folder.glob("*.log")))
            print(f"  {test.__name__}: FAILED\n{traceback.format_exc()}{logs}")
            return False
        print(f"  {test.__name__}: held")
        return True


if __name__ == "__main__":
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        sys.exit(0 if all(list(pool.map(passes, TESTS))) else 1)
