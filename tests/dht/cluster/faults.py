"""Injects faults into a cluster whose nodes run in network namespaces, and checks the outcome."""

import contextlib
import hashlib
import os
import random
import shutil
import signal
import time

import redis
from support.namespaces import drop_packets
from support.resp import Wire
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import FIRST_THREE, Cluster

MACHINES = range(1, 6)
# These small limits make snapshots frequent. A node also notices a full disk soon, because it often needs a new log
# segment. The election timeout is the default, so that short faults cause elections.
OPTIONS = ["--log-segment", "256kb", "--snapshot-after", "1mb", "--replication-backlog", "1mb"]
FILLER = b"x" * 300_000
# When a kill hits only one node, this is the probability that the campaign then writes more data than the replication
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
        self.faults_injected = 0

    def note(self, fault: str, nodes: object) -> None:
        self.faults_injected += 1
        print(f"{time.strftime('%T', time.gmtime())} {fault}: {nodes}")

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
        with contextlib.suppress(OSError), Wire(self.cluster.addresses[node]) as wire:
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

        def has_left() -> bool:
            # An election may interrupt the command, which is then repeated.
            cluster.administer(followers[-1], f"remove {number}", status=None)
            return process.poll() is not None

        until(has_left, f"the exit of the removed node {node}")
        assert "has been removed" in cluster.logged(node), f"node {node} exited for another reason"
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


def choose_seed(default: int | None = None) -> int:
    """Returns and prints RINGWISE_SEED, or else `default`, or else a random seed."""
    seed = int(os.environ.get("RINGWISE_SEED") or default or random.randrange(1 << 32))
    print(f"RINGWISE_SEED={seed}")
    return seed


def check_report(report: dict) -> None:
    """Prints the report of `loadgen append`, and checks its verdict."""
    print(f"{report['seconds']:.0f} s, transactions {report['transactions']}, appends {report['writes']}")
    print(f"errors {report['errors']}")
    assert report["verdict"] == "strictly_serializable", "\n\n".join([report["verdict"], *report["examples"]])


def local_contents(address: tuple[str, int]) -> tuple[int, str]:
    """Returns the number of keys on one node, and a digest of its lists."""
    with redis.Redis(*address, socket_timeout=WAIT_SECONDS_MAX, single_connection_client=True, retry=None) as client:
        client.readonly()
        keys = sorted(set(client.scan_iter(count=1000, _type="list")))
        lists = [(key, client.lrange(key, 0, -1)) for key in keys]
        return client.dbsize(), hashlib.sha256(repr(lists).encode()).hexdigest()


def check_nodes(cluster: Cluster) -> None:
    """Checks that all nodes have the same data and have logged no alarm, and stops them."""
    cluster.settle()

    def have_same_data() -> bool:
        return len(set(map(local_contents, cluster.addresses.values()))) == 1

    # A follower may briefly lag behind the leader, and may refuse reads during that time.
    until(have_same_data, "all nodes to have the same data", ignoring=(redis.RedisError,))
    for node in cluster.members:
        cluster.stop(node)
    for log in cluster.folder.glob("*.log"):
        for alarm in ("panicked", "differ from those of this node"):
            assert alarm not in log.read_text(), f"{log} contains {alarm!r}"
