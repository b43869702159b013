#!/usr/bin/env python3
"""Injects random faults into a replicated dht while `loadgen append` sends transactions through all of its nodes.

    replicated_faults.py target/release/dht [--full] [--seed N] [--kills N] ...

Each node has a network namespace and a small tmpfs of its own, so the script needs root, iproute2 and iptables. It
fails if an acknowledged write is lost, the history is not strictly serializable, a node panics or exits, the cluster
does not recover, or the nodes end with different data. The seed determines the schedule, but not the timing of the
processes. Data that a process has written but not yet synced survives a kill, so this script cannot imitate a power
failure. The simulations cover that case.
"""

import argparse
import collections
import contextlib
import hashlib
import random
import shutil
import signal
import subprocess
import time

import redis
from support.namespaces import drop_packets, host, network, unshared
from support.resp import Closed, Wire
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import FIRST_THREE, Cluster, appending, default_loadgen

MACHINES = range(1, 6)
# The number of each kind of fault in the short run and in the full run. Each join is followed by a removal later.
COUNTS = {"kills": (6, 200), "partitions": (4, 100), "pauses": (2, 50), "full_disks": (1, 10), "joins": (1, 20)}
# These small limits make snapshots frequent. A node also notices a full disk soon, because it often needs a new log
# segment.
OPTIONS = ["--log-segment", "256kb", "--snapshot-after", "1mb", "--replication-backlog", "1mb"]
DISK_SIZE = "256m"
FILLER = b"x" * 300_000
# When a kill hits only one node, this is the probability that the script then writes more data than the replication
# backlog holds. The killed node then needs a snapshot when it returns.
SNAPSHOT_SHARE = 0.15
# Each fault lasts for a random time up to one of these limits. Some faults are thus shorter than the election timeout
# and some longer, and a few outlast the time after which a silent link is closed.
HOLD_SECONDS_MAX = [0.3, 1, 1, 3]
# The probability that a fault begins without waiting for the cluster to recover from the previous one.
OVERLAP_SHARE = 0.3


class Campaign:
    """Injects the faults. Each kind of fault has a method, which causes the fault, waits, and removes the cause."""

    def __init__(self, cluster: Cluster, seed: int, joins: int):
        self.cluster = cluster
        self.random = random.Random(seed)
        self.joins_left = joins
        self.done = collections.Counter()

    def note(self, fault: str, nodes: object) -> None:
        self.done[fault] += 1
        with self.cluster.log("faults").open("a") as log:
            print(f"{time.time():.3f} {fault}: {nodes}", file=log)

    def hold(self, scale: float = 1) -> None:
        time.sleep(scale * self.random.uniform(0, self.random.choice(HOLD_SECONDS_MAX)))

    def leader_and_followers(self) -> list[int]:
        leader = self.cluster.leader()
        followers = [node for node in self.cluster.members if node != leader]
        return [leader, *self.random.sample(followers, len(followers))]

    def victims(self) -> tuple[str, list[int]]:
        leader, *followers = self.leader_and_followers()
        choices = [
            ("the leader", [leader]),
            ("a follower", followers[:1]),
            ("the leader and a follower", [leader, followers[0]]),
            ("all followers", followers),
            ("all nodes", [leader, *followers]),
        ]
        return self.random.choices(choices, weights=[12, 5, 1, 1, 1])[0]

    def write_filler(self, node: int) -> None:
        with contextlib.suppress(OSError, Closed), Wire(self.cluster.addresses[node]) as wire:
            # Without a majority, the reply does not come until the fault has ended.
            wire.socket.settimeout(0.3)
            wire.ask("SET", "filler", FILLER)

    def kill(self) -> None:
        who, nodes = self.victims()
        self.note(f"kill of {who}", nodes)
        for node in nodes:
            assert self.cluster.kill(node) == -signal.SIGKILL, f"node {node} had already exited"
        self.hold(0.5)
        if len(nodes) == 1 and self.random.random() < SNAPSHOT_SHARE:
            for _ in range(5):
                self.write_filler(self.cluster.leader())
        for node in nodes:
            self.cluster.start(node)

    def pause(self) -> None:
        who, nodes = self.victims()
        self.note(f"pause of {who}", nodes)
        for node in nodes:
            self.cluster.processes[node].send_signal(signal.SIGSTOP)
        self.hold()
        for node in nodes:
            self.cluster.processes[node].send_signal(signal.SIGCONT)

    def partition(self) -> None:
        """Cuts links between nodes. The clients still reach every node, so they would notice a stale leader."""
        leader, *followers = self.leader_and_followers()
        who, node = self.random.choices([("the leader", leader), ("a follower", followers[0])], weights=[2, 1])[0]
        others = [other for other in [leader, *followers] if other != node]
        # Each kind of partition maps a machine to the senders whose packets that machine drops.
        shapes = {
            f"partition around {who}": {node: others} | {other: [node] for other in others},
            f"one-way partition to {who}": {node: others},
            f"one-way partition from {who}": {other: [node] for other in others},
            "partition between the leader and one follower": {leader: followers[:1], followers[0]: [leader]},
        }
        shape = self.random.choice(list(shapes))
        self.note(shape, shapes[shape])
        for machine, senders in shapes[shape].items():
            drop_packets(machine, senders)
        time.sleep(0.2)
        self.hold()
        for machine in shapes[shape]:
            drop_packets(machine, [])

    def fill_disks(self) -> None:
        self.cluster.settle()
        who, nodes = self.victims()
        self.note(f"full disk of {who}", nodes)
        ballasts = [self.cluster.data(node) / "ballast" for node in nodes]

        def has_taken_effect() -> bool:
            # Fill the disks again on every poll, because a snapshot may have freed some space. Also keep writing to the
            # node, because its log needs no new space until the current segment is full.
            for ballast in ballasts:
                with contextlib.suppress(OSError), ballast.open("ab", buffering=0) as file:
                    while True:
                        file.write(FILLER)
            if any(member["disk_full"] for member in self.cluster.status(nodes[0])["members"]):
                return True
            self.write_filler(nodes[0])
            return False

        until(has_taken_effect, "a node to report its full disk")
        self.hold()
        for ballast in ballasts:
            ballast.unlink()

    def change_members(self) -> None:
        """Adds or removes a node, so that the cluster has three to five members."""
        self.cluster.settle()
        size = len(self.cluster.members)
        if size == len(FIRST_THREE) or (size < len(MACHINES) and self.joins_left and self.random.random() < 0.5):
            self.join()
        else:
            self.remove()

    def join(self) -> None:
        node = self.random.choice([machine for machine in MACHINES if machine not in self.cluster.members])
        self.note("join", node)
        self.joins_left -= 1
        self.cluster.add(node, through=self.random.choice(self.cluster.members))

    def remove(self) -> None:
        cluster = self.cluster
        leader, *followers = self.leader_and_followers()
        who, node = self.random.choice([("the leader", leader), ("a follower", followers[0])])
        self.note(f"removal of {who}", node)
        number, process = cluster.status(node)["node"], cluster.processes[node]
        logged = cluster.log(node).stat().st_size

        def has_left() -> bool:
            # An election may interrupt the command, which is then repeated.
            cluster.administer(followers[-1], "remove", number)
            return process.poll() is not None

        until(has_left, f"the exit of the removed node {node}")
        assert b"has been removed" in cluster.log(node).read_bytes()[logged:], f"node {node} exited for another reason"
        del cluster.processes[node], cluster.addresses[node]
        for entry in cluster.data(node).iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()

    def run(self, counts: dict[str, int]) -> None:
        schedule = [self.kill] * counts["kills"] + [self.partition] * counts["partitions"]
        schedule += [self.pause] * counts["pauses"] + [self.fill_disks] * counts["full_disks"]
        schedule += [self.change_members] * (2 * counts["joins"])
        self.random.shuffle(schedule)
        for fault in schedule:
            fault()
            if self.random.random() >= OVERLAP_SHARE:
                self.cluster.settle()
                time.sleep(self.random.uniform(0, 0.2))
        self.cluster.settle()


@contextlib.contextmanager
def small_disks(cluster: Cluster):
    with contextlib.ExitStack() as stack:
        for directory in map(cluster.data, MACHINES):
            directory.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "ringwise", directory], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", directory], check=True)
        yield


def local_contents(address: tuple[str, int]) -> tuple[int, str]:
    """Returns the number of keys on one node, and a digest of its lists."""
    client = redis.Redis(*address, socket_timeout=WAIT_SECONDS_MAX, single_connection_client=True, retry=None)
    client.readonly()
    keys = sorted(set(client.scan_iter(count=1000, _type="list")))
    lists = [(key, client.lrange(key, 0, -1)) for key in keys]
    return client.dbsize(), hashlib.sha256(repr(lists).encode()).hexdigest()


def check_nodes(cluster: Cluster) -> None:
    cluster.settle()

    def have_same_data() -> bool:
        # A follower may briefly lag behind the leader, and may refuse reads during that time.
        with contextlib.suppress(redis.RedisError):
            return len(set(map(local_contents, cluster.addresses.values()))) == 1
        return False

    until(have_same_data, "all nodes to have the same data")
    for node in cluster.members:
        assert cluster.kill(node, signal.SIGTERM) == 0, f"node {node} did not exit with status 0 after SIGTERM"
    for log in cluster.folder.glob("*.log"):
        for alarm in ("panicked", "differ from those of this node"):
            assert alarm not in log.read_text(), f"{log} contains {alarm!r}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dht")
    parser.add_argument("--loadgen", help="the default is the loadgen in the directory of dht")
    parser.add_argument("--full", action="store_true", help="inject many more faults of each kind")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--rate", type=int, default=300, help="transactions per second")
    for kind, (short, full) in COUNTS.items():
        parser.add_argument(f"--{kind.replace('_', '-')}", type=int, metavar="N", help=f"default: {short} or {full}")
    arguments = parser.parse_args()
    unshared("--mount")
    counts = {kind: defaults[arguments.full] for kind, defaults in COUNTS.items()}
    counts |= {kind: count for kind, count in vars(arguments).items() if kind in COUNTS and count is not None}
    print(f"  --seed {arguments.seed}", flush=True)
    cluster = Cluster(arguments.dht, *OPTIONS, has_namespaces=True)
    with network(MACHINES), cluster, small_disks(cluster):
        cluster.form()
        campaign = Campaign(cluster, arguments.seed, counts["joins"])
        endpoints = [f"{host(machine)}:6379" for machine in MACHINES]
        options = (
            f"--connections 15 --rate {arguments.rate} --seed {arguments.seed} --final-timeout {WAIT_SECONDS_MAX}s"
        )
        options += f" --history {cluster.folder}/history.txt"
        with appending(arguments.loadgen or default_loadgen(arguments.dht), endpoints, options) as report:
            campaign.run(counts)
        for fault, count in sorted(campaign.done.items()):
            print(f"  {count:4} {fault}")
        print(f"  {report['seconds']:.0f} s, transactions {report['transactions']}, appends {report['writes']}")
        print(f"  errors {report['errors']}")
        assert report["verdict"] == "strictly_serializable", "\n\n".join([report["verdict"], *report["examples"]])
        check_nodes(cluster)
    print("  the history is strictly serializable, and all nodes have the same data")


if __name__ == "__main__":
    main()
