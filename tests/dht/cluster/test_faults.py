"""Injects random faults into a replicated dht while `loadgen append` sends transactions through all of its nodes.

Each node has a network namespace and a small tmpfs of its own, so the test needs root, iproute2 and iptables. It fails
if an acknowledged write is lost, the history is not strictly serializable, a node panics or exits, the cluster does not
recover, or the nodes end with different data. RINGWISE_SEED repeats the schedule of an earlier run, but not the timing
of the processes. Data that a process has written but not yet synced survives a kill, so this test cannot imitate a
power failure. The simulations cover that case.
"""

import contextlib

import pytest
from support.namespaces import host, network
from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX

from dht.cluster.faults import MACHINES, OPTIONS, Campaign, check_nodes, check_report, choose_seed
from dht.cluster.replicas import Cluster, appending
from dht.disks import command

pytestmark = pytest.mark.usefixtures("own_network")

# The number of each kind of fault in the short run and in the full run. Each join is followed by a removal later.
COUNTS = {"kills": (6, 200), "partitions": (4, 100), "pauses": (2, 50), "full_disks": (1, 10), "joins": (1, 20)}
DISK_SIZE = "256m"


@contextlib.contextmanager
def small_disks(cluster):
    with contextlib.ExitStack() as stack:
        for directory in map(cluster.data, MACHINES):
            directory.mkdir()
            command("mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "ringwise", str(directory))
            stack.callback(command, "umount", "--lazy", str(directory))
        yield


def test_the_history_is_strictly_serializable_under_faults(full):
    counts = {kind: sizes[full] for kind, sizes in COUNTS.items()}
    seed = choose_seed()
    with network(MACHINES), Cluster(DHT, *OPTIONS, has_namespaces=True) as cluster, small_disks(cluster):
        cluster.form()
        campaign = Campaign(cluster, seed, counts["joins"])
        endpoints = [f"{host(machine)}:6379" for machine in MACHINES]
        options = f"--connections 15 --rate 300 --seed {seed} --final-timeout {WAIT_SECONDS_MAX}s"
        with appending(endpoints, f"{options} --history {cluster.folder}/history.txt") as report:
            campaign.run(counts)
        check_report(report)
        check_nodes(cluster)
