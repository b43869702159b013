"""Tests that no command line of a member creates a second cluster after the loss of its disk."""

import shutil

import pytest
from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import PORT, Cluster

REFUSAL = "admits no other node"


@pytest.fixture
def cluster():
    with Cluster(DHT, *QUICK_ELECTIONS) as nodes:
        yield nodes


def serve(cluster, node, seeds, *options):
    """Starts or restarts a node whose --join names the nodes `seeds`."""
    if node in cluster.processes:
        cluster.stop(node)
    cluster.addresses[node] = (cluster.host(node), PORT)
    join = [f"--join={cluster.host(seed)}:{PORT}" for seed in seeds]
    cluster.serve(node, "--key-file", cluster.key, *cluster.options, *join, *options)
    cluster.await_ready(node)


def expect(cluster, node, request, reply):
    until(lambda: cluster.ask(node, *request.split()) == reply, f"the reply {reply} to {request}")


@pytest.mark.parametrize("seeds", [[], [1]], ids=["no-join", "only-itself"])
def test_a_lone_node_admits_others_only_after_its_join_names_them(cluster, seeds):
    serve(cluster, 1, seeds)
    expect(cluster, 1, "SET apples 5", b"OK")
    serve(cluster, 2, [1])
    serve(cluster, 3, [1])
    serve(cluster, 4, [1], "--shard", "b")
    for node in (1, 2, 3, 4):
        cluster.await_log(node, REFUSAL)
    assert len(cluster.status(1)["members"]) == 1 and cluster.ask(1, "GET", "apples") == b"5"
    cluster.kill(4)
    del cluster.addresses[4]

    serve(cluster, 1, [1, 2, 3])
    cluster.settle()
    for node in (1, 2, 3):
        cluster.kill(node)
    shutil.rmtree(cluster.data(1))
    cluster.start(1)
    cluster.await_log(1, "still waiting to join")
    assert cluster.ask(1, "GET", "apples").startswith(b"CLUSTERDOWN")
    cluster.start(2)
    cluster.start(3)
    expect(cluster, 1, "GET apples", b"5")


def test_a_cluster_whose_first_node_has_no_join_starts_and_grows(cluster):
    """Release 0.1.6 formed such clusters."""
    cluster.form()
    serve(cluster, 1, [])
    cluster.await_log(1, "would create a second cluster")
    cluster.transfer(1)
    cluster.add(4, through=1)
    cluster.settle()
