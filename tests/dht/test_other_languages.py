"""Tests dht with unmodified client libraries for Node and Rust. The checks are in the directories node and redis_rs."""

import pytest
from support.installs import TESTS, node_modules
from support.namespaces import host, ip, unshared
from support.programs import PROGRAMS

from dht.external import run_client
from dht.server import AS_CLUSTER, Server

NODE = TESTS / "dht/node"
CLUSTER_CLIENTS = ["ioredis.js", "node_redis.js", "redis_rs"]


@pytest.fixture
def client(request):
    """Installs a client, and returns a function that runs it against a server."""
    if request.param == "redis_rs":
        command, variables = [PROGRAMS / "redis-rs-client"], {}
    else:
        command, variables = ["node", NODE / request.param], {"NODE_PATH": node_modules(NODE)}
    return lambda *target: run_client(command, *target, **variables)


@pytest.mark.parametrize("client", [*CLUSTER_CLIENTS, "sessions.js"], indirect=True)
def test_client_passes_its_checks(client, cluster_server):
    client(cluster_server)


@pytest.mark.root
@pytest.mark.parametrize("client", CLUSTER_CLIENTS, indirect=True)
def test_server_on_all_addresses_announces_the_address_that_the_client_used(client):
    # The fixture `own_network` would start too early, because installing a client needs the real network.
    with unshared():
        ip(f"addr add {host(1)} dev lo")
        with Server(*AS_CLUSTER, "--listen", "0.0.0.0", "--insecure-open") as server:
            client(server, host(1))
