"""A static node finds its entry whatever its ports are, and several nodes start on one address.

The tests need the default ports, so they run in a network of their own.
"""

import contextlib
import json
import socket

import pytest
import redis
from support.processes import Process
from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX

from dht.server import Server

pytestmark = pytest.mark.usefixtures("own_network")


def listed(folder, *entries):
    (folder / "nodes.json").write_text(json.dumps(dict(enumerate(entries))))
    return "--nodes", folder / "nodes.json"


def refusal(*options):
    process = Process([DHT, "serve", *options])
    return process.wait(WAIT_SECONDS_MAX), process.logged()


@pytest.mark.parametrize("port", [5050, 4000, 6379, 7000, 9121])
@pytest.mark.parametrize("listen", ["127.0.0.2", "127.0.0.9,127.0.0.2"])
def test_a_node_takes_its_port_from_the_only_entry_with_its_address(port, listen, tmp_path):
    nodes = listed(tmp_path, *({"ip": f"127.0.0.{last}", "port": port} for last in (1, 2, 3)))
    with Server(*nodes, "--listen", listen, port=None) as node, redis.Redis(*node.resp) as client:
        assert node.frame[1] == port and client.ping()


@pytest.mark.parametrize("placement", ["md5-mod", "ring"])
@pytest.mark.parametrize("option, first", [("--id", 0), ("--frame-port", 5050)])
def test_the_list_of_the_help_starts(option, first, placement, tmp_path):
    nodes = listed(tmp_path, *({"ip": "127.0.0.1", "port": 5050 + node} for node in range(3)))
    with contextlib.ExitStack() as stack:
        servers = [Server(*nodes, "--placement", placement, option, first + node, port=None) for node in range(3)]
        assert [stack.enter_context(server).frame[1] for server in servers] == [5050, 5051, 5052]
        assert servers[0].resp[1] == 6379
        assert all(redis.Redis(*server.resp).ping() and server.get("/healthz")[0] == 200 for server in servers)
        status, log = refusal(*nodes)
        assert status == 4 and "--id" in log


def test_a_node_leaves_a_default_port_to_the_node_that_lists_it(tmp_path):
    nodes = listed(tmp_path, {"ip": "127.0.0.1", "port": 4000}, {"ip": "127.0.0.1", "port": 4001, "resp": 6379})
    with Server(*nodes, "--id", 0, port=None), Server(*nodes, port=6379) as second:
        assert second.frame[1] == 4001


def test_a_node_with_an_address_of_its_own_insists_on_its_default_port(tmp_path):
    nodes = listed(tmp_path, {"ip": "127.0.0.1", "port": 4000}, {"ip": "127.0.0.2", "port": 4000})
    with socket.create_server(("127.0.0.1", 6379)):
        status, log = refusal(*nodes)
    assert status == 4 and "6379" in log
