"""Restarts the nodes of a replicated dht one at a time, while `loadgen append` sends transactions through all nodes."""

import contextlib
from collections.abc import Iterator

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.faults import check_nodes, check_report
from dht.cluster.replicas import Cluster, appending

LOAD = f"--connections 6 --rate 300 --final-timeout {WAIT_SECONDS_MAX}s"
# The test waits for this many log entries, so that the load reaches every configuration of the cluster.
ENTRIES_MIN = 30


@contextlib.contextmanager
def under_load(cluster: Cluster) -> Iterator[None]:
    """Applies load during the block. Then checks the history and the data of all nodes, and stops the nodes."""
    with appending(map(cluster.endpoint, cluster.members), LOAD) as report:
        await_load(cluster)
        yield
    check_report(report)
    check_nodes(cluster)


def await_load(cluster: Cluster) -> None:
    """Waits until every node accepts writes, and until the load has added to the log."""
    cluster.settle()
    wanted = cluster.status_of_leader()["committed"] + ENTRIES_MIN
    until(lambda: cluster.status_of_leader()["committed"] >= wanted, "writes of the load")


def resume(cluster: Cluster, node: int) -> None:
    """Starts a stopped node, and waits as the manual prescribes."""
    cluster.start(node)
    cluster.administer(node, f"status --wait {WAIT_SECONDS_MAX}s")
    await_load(cluster)


def lead(cluster: Cluster, node: int) -> None:
    """Makes a node the leader, and lets it serve some of the load."""
    cluster.transfer(node)
    await_load(cluster)
