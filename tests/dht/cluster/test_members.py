"""Tests the membership of a replicated cluster: each mistake of an operator is either handled correctly or refused.

replication_members.py DHT
"""

from __future__ import annotations

import json
import shutil
import socket
import time

import redis
from support.ports import EPHEMERAL_FIRST, address
from support.processes import ready, stop

from dht.cluster.members import SECONDS_MAX, Machine, run_all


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


def a_transfer_during_an_election_may_be_repeated(machine: Machine) -> None:
    machine.start("a")
    deadline = time.monotonic() + SECONDS_MAX
    while json.loads(machine.client("a").execute_command("REPLICATION", "STATUS"))["leader"] is None:
        assert time.monotonic() < deadline
        time.sleep(0.1)
    machine.client("a").set("apples", 5)
    for _ in range(3):
        machine.kill("a")
        machine.start("a")
        pipeline = machine.client("a").pipeline(transaction=False)
        [reply] = pipeline.execute_command("REPLICATION", "TRANSFER", 1).execute(raise_on_error=False)
        assert not isinstance(reply, redis.RedisError) or str(reply).endswith("try again"), reply
        machine.expect_data("a")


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
    stop(machine.processes["b"])
    machine.start("b", f"{machine.joining('a')} --max-memory 1gb")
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
    # `dht cluster status` fails only after waiting longer than the node would need to create a cluster. The failure
    # therefore shows that the node creates none.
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
    a_transfer_during_an_election_may_be_repeated,
    a_survivor_recovers_only_on_request,
    contradictory_options_are_refused,
]


if __name__ == "__main__":
    run_all(TESTS)
