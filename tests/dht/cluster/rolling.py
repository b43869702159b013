"""Restarts the nodes of a replicated dht one at a time, while `loadgen append` sends transactions through all nodes."""

import contextlib
import signal
from collections.abc import Iterator

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import Cluster, appending, default_loadgen
from dht.cluster.test_faults import check_nodes

LOAD = f"--connections 6 --rate 300 --final-timeout {WAIT_SECONDS_MAX}s"
# The test waits for this many log entries, so that the load reaches every configuration of the cluster.
ENTRIES_MIN = 30


@contextlib.contextmanager
def under_load(cluster: Cluster, dht: str) -> Iterator[None]:
    """Applies load during the block. Then checks the history and the data of all nodes, and stops the nodes."""
    with appending(default_loadgen(dht), map(cluster.endpoint, cluster.members), LOAD) as report:
        await_load(cluster)
        yield
    print(f"  {report['seconds']:.0f} s, transactions {report['transactions']}, appends {report['writes']}")
    print(f"  errors {report['errors']}")
    assert report["verdict"] == "strictly_serializable", "\n\n".join([report["verdict"], *report["examples"]])
    check_nodes(cluster)


def await_load(cluster: Cluster) -> None:
    """Waits until every node accepts writes, and until the load has added to the log."""
    cluster.settle()
    wanted = cluster.status_of_leader()["committed"] + ENTRIES_MIN
    until(lambda: cluster.status_of_leader()["committed"] >= wanted, "writes of the load")


def stop(cluster: Cluster, node: int) -> None:
    assert cluster.kill(node, signal.SIGTERM) == 0, f"node {node} did not exit with status 0 after SIGTERM"


def resume(cluster: Cluster, node: int) -> None:
    """Starts a stopped node, and waits as the manual prescribes."""
    cluster.start(node)
    status = cluster.administer(node, "status", "--wait", f"{WAIT_SECONDS_MAX - 5}s")
    assert status.returncode == 0, status
    await_load(cluster)


def lead(cluster: Cluster, node: int) -> None:
    """Makes a node the leader, and lets it serve some of the load."""
    until(lambda: cluster.administer(node, "transfer", cluster.endpoint(node)).returncode == 0, f"node {node} to lead")
    await_load(cluster)
