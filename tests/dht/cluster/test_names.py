"""Tests nodes that know each other by host names while DNS is down.

The names come from a hosts file in the module's own namespaces. Once that file is empty, the resolver asks a name
server on the namespace's loopback address, which either refuses the queries or never answers.
"""

import socket
import subprocess

import pytest
from support.waiting import until

NAME_SERVER = ("127.0.0.1", 53)


@pytest.fixture
def hosts(own_network, tmp_path):
    files = {
        "hosts": "",
        "nsswitch.conf": "hosts: files dns\n",
        "resolv.conf": f"nameserver {NAME_SERVER[0]}\noptions timeout:30\n",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
        subprocess.run(["mount", "--bind", tmp_path / name, f"/etc/{name}"], check=True)
    yield tmp_path / "hosts"
    subprocess.run(["umount", "--lazy", *(f"/etc/{name}" for name in files)], check=True)


@pytest.fixture(params=["refuses", "hangs"])
def name_server(request, own_network):
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        if request.param == "hangs":
            silent.bind(NAME_SERVER)
        yield


def publish(hosts, nodes, names):
    hosts.write_text("".join(f"{nodes.host(name)} {name}.test\n" for name in names))


def form(hosts, nodes):
    publish(hosts, nodes, "abc")
    for name in "abc":
        nodes.add(name, None if name == "a" else "a", "--advertise", f"{name}.test")
    nodes.administer("a", "status --wait 60s")


def test_followers_serve_new_clients_across_a_failover(hosts, name_server, nodes):
    form(hosts, nodes)
    hosts.write_text("")
    for name in nodes.followers() * 20:
        assert nodes.ask(name, "SET", "key", 1) == b"OK"
    nodes.kill(nodes.leader())
    for name in nodes.processes:
        nodes.write(name, "key")


def test_a_follower_reaches_a_shard_that_it_has_never_dialled(hosts, name_server, nodes):
    names = ["a1", "a2", "b1"]
    publish(hosts, nodes, names)
    for name in names:
        nodes.add_to_shard(name, None if name == "a1" else "a1", "--advertise", f"{name}.test")
    until(lambda: len(nodes.sharding("a2", "STATUS")["shards"]) == 2, "the second shard")
    nodes.administer("a1", "rebalance --yes")
    hosts.write_text("")
    for key in range(20):
        nodes.write("a2", key)


def test_a_new_address_replaces_the_remembered_one(hosts, nodes):
    form(hosts, nodes)
    nodes.stop("c")
    del nodes.hosts["c"]
    publish(hosts, nodes, "abc")
    nodes.add("c", "a", "--advertise", "c.test")
    nodes.administer("a", "status --wait 60s")
    nodes.administer("a", f"transfer c.test:{nodes.addresses['c'][1]}")
    nodes.write("a", "key")
    hosts.write_text("")
    nodes.write("a", "key")
