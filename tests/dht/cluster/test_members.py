"""Tests the membership of a replicated cluster: each mistake of an operator is either handled correctly or refused."""

import shutil
import socket

from support.ports import EPHEMERAL_FIRST, address
from support.resp import Error
from support.timeouts import STABLE_ELECTIONS
from support.waiting import until

from dht.cluster.members import OperatedCluster


def test_a_wiped_node_becomes_a_new_member(nodes):
    nodes.form_with_data()
    for number, name in enumerate("abc", 4):
        nodes.kill(name)
        shutil.rmtree(nodes.data(name))
        nodes.add(name, None if name == "a" else "a", "--port", nodes.addresses[name][1])
        assert nodes.expect_members(name, *set("abc") - {name})[name] == number
        nodes.expect_data(name)


def test_a_member_keeps_its_number_at_a_new_address(nodes):
    nodes.form_with_data()
    numbers, old = nodes.expect_members(*"abc"), nodes.addresses["b"]
    nodes.stop("b")
    shutil.copytree(nodes.data("b"), nodes.data("copy"))
    nodes.add("b", "a")
    assert nodes.addresses["b"] == old, "with --port 0, a node keeps its ports"
    # The other nodes can tell the copy from the original only once they have a link to the original.
    nodes.expect_members(*"abc")
    nodes.hosts["copy"] = nodes.hosts["b"]
    nodes.expect_refusal("copy", nodes.joining("a"), "is a copy of that of the node at")
    nodes.stop("b")
    (nodes.data("b") / "ports").unlink()
    nodes.add("b", "a")
    assert nodes.expect_members(*"abc") == numbers
    nodes.expect_data("b")


def test_a_node_picks_new_ports_if_its_link_port_is_taken(nodes):
    nodes.add("a", None)
    old = nodes.await_ready("a")
    assert all(address(old[name])[1] < EPHEMERAL_FIRST for name in ("resp", "links", "frame", "metrics")), old
    nodes.stop("a")
    with socket.create_server(address(old["links"])):
        nodes.add("a", None)
    new = nodes.await_ready("a")
    assert address(new["links"])[1] == address(new["resp"])[1] + 10_000, new
    assert new["resp"] != old["resp"] and new["frame"] == old["frame"], (old, new)


def test_foreign_nodes_are_refused_and_keep_their_data(nodes):
    for name, options in [("plain", ""), ("other", "--key-file key")]:
        nodes.start_with(name, options)
        nodes.write(name, name)
        nodes.stop(name)
        del nodes.addresses[name]
    nodes.form_with_data()
    nodes.expect_refusal("new", nodes.joining("a").replace("-file key", "-file wrong"), "different cluster key")
    nodes.expect_refusal("plain", nodes.joining("a"), "holds unrelated data")
    nodes.expect_refusal("other", nodes.joining("a"), "belongs to another cluster")
    nodes.expect_refusal("other", "", "start the node with its --key-file")
    for name in ("plain", "other"):
        assert b"1 keys in all" in nodes.run("check", nodes.data(name)).stdout
        assert name.encode() in nodes.run("export", nodes.data(name)).stdout
    nodes.expect_members(*"abc")
    nodes.expect_data("a")


def test_the_leader_can_be_removed(nodes):
    nodes.form_with_data()
    nodes.add("d", None, "--join", f"{nodes.endpoint('c')}@{nodes.listener('c', 'links')[1]}")
    numbers = nodes.expect_members(*"abcd")
    assert "is not a reachable voter" in nodes.administer("a", f"transfer {numbers['d']}", status=1)
    assert "has no node 99" in nodes.administer("a", "remove 99", status=1)
    assert b"apples" in nodes.run("export", nodes.endpoint("d")).stdout
    nodes.administer("b", "transfer")
    nodes.expect_data("a")
    nodes.administer("a", f"remove {numbers['a']}")
    assert nodes.expect_exit("a", "has been removed") == 2, "systemd would restart the node"
    assert "--server" in nodes.administer("a", "status", status=5)
    nodes.expect_refusal("a", "--key-file key", "has been removed")
    nodes.expect_members(*"bcd")
    nodes.expect_data("d")


def test_a_transfer_during_an_election_may_be_repeated(nodes):
    nodes.add("a", None)
    nodes.write("a", "apples", 5)
    for _ in range(3):
        nodes.kill("a")
        nodes.add("a", None)
        reply = nodes.ask("a", "REPLICATION", "TRANSFER", 1)
        assert not isinstance(reply, Error) or reply.endswith(b"try again"), reply
        nodes.administer("a", f"transfer {nodes.endpoint('a')}")
        assert nodes.request("a", "GET", "apples") == b"5"


def test_a_cluster_with_a_leader_refuses_to_recover():
    with OperatedCluster(*STABLE_ELECTIONS) as nodes:
        nodes.form_with_data()
        nodes.expect_data("c")
        assert "needs no recovery" in nodes.administer("c", "recover --accept-data-loss", status=1)


def test_a_survivor_recovers_only_on_request(nodes):
    nodes.form_with_data()
    nodes.expect_data("c")
    for name in "abc":
        nodes.kill(name)
    nodes.add("c", "a")
    assert "has no leader" in nodes.administer("c", "status", status=1)
    assert "--accept-data-loss" in nodes.administer("c", "recover", status=2)
    nodes.administer("c", "recover --accept-data-loss")
    nodes.expect_data("c")
    nodes.expect_refusal("b", nodes.joining("c"), "was replaced by `dht cluster recover`")
    for name in "de":
        nodes.add(name, "c")
    nodes.expect_members(*"cde")
    nodes.expect_data("e")


def test_contradictory_options_are_refused(nodes):
    for options, reason in [
        ("--durability batch", "leave out --durability batch"),
        ("--cluster-announce node --cluster-client-port 0", "leave out --cluster-client-port"),
        ("--core-port 0", "leave out --core-port"),
        ("--port none", "needs TCP"),
        ("--port 65000", "set --link-port"),
    ]:
        nodes.expect_refusal("a", f"--key-file key {options}", reason)
    nodes.expect_refusal("a", "--join 127.0.0.1:1", "needs --key-file")


def test_a_cluster_starts_from_the_configuration_and_the_log_of_redis(nodes):
    (nodes.folder / "redis.conf").write_text("appendonly yes\nappendfsync everysec\n")
    (nodes.folder / "appendonly.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$6\r\napples\r\n$1\r\n5\r\n")
    nodes.options += ("--config", "redis.conf")
    nodes.form("abc")
    assert nodes.ask("a", "CONFIG", "GET", "appendfsync") == [b"appendfsync", b"always"]
    nodes.expect_members(*"abc")
    nodes.expect_data("b")


def test_different_options_are_reported(nodes):
    nodes.form_with_data()
    assert "Warning" not in nodes.administer("a", "status")
    nodes.stop("b")
    nodes.add("b", "a", "--max-memory", "1gb")
    until(lambda: 'maxmemory is "1073741824" instead of "0"' in nodes.administer("a", "status"), "the warning")
    nodes.await_log("a", "has other options than this node")


def test_a_first_node_without_its_key_creates_no_second_cluster(nodes):
    nodes.form_with_data()
    nodes.kill("a")
    shutil.rmtree(nodes.data("a"))
    nodes.start_with("a", f"--key-file new-key --port {nodes.addresses['a'][1]} --frame-port 0 --metrics-port 0")
    # `dht cluster status` fails only after waiting longer than the node would need to create a cluster. The failure
    # therefore shows that the node creates none.
    nodes.administer("a", "status", status=1)
    nodes.await_log("a", "creates no cluster while a node with a different cluster key")
