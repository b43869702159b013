"""Grows a dht from one shard of three nodes to three shards and shrinks it to one, with faults while slots move.

Each node has its own network namespace, so the test needs root, iproute2 and iptables. The cluster clients of redis-py
and ioredis send transactions throughout. The test fails if an acknowledged write is lost, the history is not strictly
serializable, an operation does not end, a client does not recover, or the last nodes have different data.
RINGWISE_SEED selects the schedule of the faults.
"""

import itertools
import time

import pytest
from support.namespaces import drop_packets, host, network
from support.programs import DHT
from support.waiting import until

from dht.cluster.faults import OPTIONS, Campaign, check_nodes, choose_seed
from dht.cluster.history import History, node_environment
from dht.cluster.replicas import FIRST_THREE, ask
from dht.cluster.shards import ShardedCluster

pytestmark = pytest.mark.usefixtures("node_packages", "own_network")

MACHINES = range(1, 10)
# These keys never change. They exist only so that the cluster has data to move. Each operation (a rebalance or a drain)
# is limited to SLOW_RATE bytes per second until the test has injected all faults for that operation. At that rate,
# moving a third of these keys takes 17 s.
BALLAST = {f"ballast:{number}": b"%01000d" % number for number in range(300)}
SLOW_RATE = 6000


class Resharding(Campaign):
    """Injects faults while slots move.

    Each fault hits the shard in `victim`. That shard sends the slots that are moving, receives them, or coordinates the
    move.
    """

    def __init__(self, cluster: ShardedCluster, history: History, seed: int, faults: int):
        super().__init__(cluster, seed, joins=0)
        self.history = history
        self.faults = faults
        self.victim: list[int] = []
        self.names = (f"s{number}" for number in itertools.count(1))
        self.schedule = itertools.cycle(
            [self.kill, self.isolate, self.kill, self.partition, self.cancel, self.kill, self.pause]
        )

    def leader_and_followers(self) -> list[int]:
        leader = self.cluster.leader(self.victim)
        return [leader, *(node for node in self.victim if node != leader)]

    def isolate(self) -> None:
        """Cuts nodes off from all other nodes. The clients still reach them."""
        leader = self.cluster.leader(self.victim)
        who, inside = self.random.choice([("a leader", [leader]), ("a shard", self.victim)])
        self.note(f"isolation of {who}", inside)
        outside = [machine for machine in MACHINES if machine not in inside]
        for machine in MACHINES:
            drop_packets(machine, outside if machine in inside else inside)
        time.sleep(self.random.uniform(0.5, 3))
        for machine in MACHINES:
            drop_packets(machine, [])

    def cancel(self) -> None:
        self.note("cancellation", [])
        self.cluster.await_end(self.cluster.sharding("CANCEL"))

    def aim(self, plan: dict) -> bool:
        """Waits until the operation has moved some slots, and then chooses the shard that the next fault hits.

        Returns false if the operation has no slots left to move.
        """

        def has_begun() -> dict | None:
            status = self.cluster.sharding("STATUS")
            latest = status["operation"] or status["last_operation"]
            is_between_moves = status["operation"] and not status["operation"]["move"]
            is_under_way = latest and latest["id"] >= plan["id"] and latest["slots_done"]
            return status if is_under_way and not is_between_moves else None

        if not plan["moves"]:
            return False
        status = until(has_begun, "the first slots to move")
        move = status["operation"] and status["operation"]["move"]
        if move:
            name = self.random.choice([*2 * [move["source"], move["target"]], status["coordinator"]])
            self.victim = self.cluster.shards[name]
        return bool(move)

    def operate(self, *words: str) -> None:
        for _ in range(self.faults):
            # If the operation was cancelled, this request starts it again. If it is still running, it simply continues.
            if self.aim(self.cluster.sharding(*words, "CONFIRM", "RATE", SLOW_RATE)):
                time.sleep(self.random.uniform(0, 0.5))
                next(self.schedule)()
                self.history.await_progress()
        self.cluster.await_end(self.cluster.sharding(*words, "CONFIRM", "RATE", 0))
        self.history.await_progress()

    def grow_and_shrink(self) -> None:
        cluster = self.cluster
        for _ in range(2):
            cluster.add_shard(next(self.names), [node for node in MACHINES if node not in cluster.members][:3])
        cluster.await_shards()
        self.operate("REBALANCE")
        until(lambda: all(shard["slots"] >= 5461 for shard in cluster.sharding("STATUS")["shards"]), "equal shares")
        for name in self.random.sample(list(cluster.shards), 2):
            self.operate("DRAIN", name)
            cluster.remove_shard(name)


@pytest.fixture(scope="module")
def node_packages():
    """Installs the packages while the network is still reachable."""
    node_environment()


def test_no_write_is_lost_while_the_cluster_grows_and_shrinks_under_faults(full):
    # The number of times that the cluster grows and shrinks, and the number of faults in each rebalance and drain.
    rounds, faults = (5, 6) if full else (1, 1)
    # With seed 2, the first fault kills the leader of the shard from which slots are moving.
    seed = choose_seed(None if full else 2)
    with network(MACHINES), ShardedCluster(DHT, *OPTIONS, has_namespaces=True) as cluster:
        cluster.add_shard("s0", FIRST_THREE)
        cluster.await_shards()
        until(lambda: ask(cluster.any_address(), "MSET", *itertools.chain(*BALLAST.items())) == b"OK", "the ballast")
        history = History([(host(machine), 6379) for machine in MACHINES])
        campaign = Resharding(cluster, history, seed, faults)
        with history.recording():
            history.await_progress()
            for _ in range(rounds):
                campaign.grow_and_shrink()
        for client, outcomes in history.outcomes.items():
            print(f"{client}: {dict(outcomes)}")
        assert campaign.faults_injected, "no fault has hit a move"
        history.check(cluster.folder / "history.txt")
        until(lambda: ask(cluster.any_address(), "MGET", *BALLAST) == list(BALLAST.values()), "the unchanged ballast")
        check_nodes(cluster)
