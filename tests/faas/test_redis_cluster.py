"""Tests that faas follows the redirections of a real Redis Cluster, also while its hash slot moves."""

import os
import threading

import pytest
from ringwise import Client
from support.ports import claim
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.calls import Call, post, submit, value, worker
from faas.deployment import Deployment, check_works


def epochs(node):
    return frozenset(line.split()[6] for line in node.ask("CLUSTER", "NODES").splitlines())


class RedisCluster:
    """Two masters. `owner` has the hash slot of faas, and `other` has all other slots."""

    def __init__(self, site):
        bus = claim()
        options = {"cluster_enabled": "yes", "cluster_allow_replica_migration": "no"}
        self.owner, self.other = (site.redis(cluster_port=port, **options) for port in (bus, claim()))
        self.slot = self.owner.ask("CLUSTER", "KEYSLOT", "{faas}:")
        self.owner.ask("CLUSTER", "ADDSLOTS", self.slot)
        self.other.ask("CLUSTER", "ADDSLOTSRANGE", 0, self.slot - 1, self.slot + 1, 16383)
        self.other.ask("CLUSTER", "MEET", *self.owner.resp, bus)
        for node in (self.owner, self.other):
            node.id = node.ask("CLUSTER", "MYID")
            until(lambda node=node: b"cluster_state:ok" in node.ask("CLUSTER", "INFO"), "the cluster")

    def announce(self, endpoint_type, hostname=""):
        for node in (self.owner, self.other):
            node.ask("CONFIG", "SET", "cluster-preferred-endpoint-type", endpoint_type)
            node.ask("CONFIG", "SET", "cluster-announce-hostname", hostname)
        for node in (self.owner, self.other):
            until(lambda node=node: node.ask("CLUSTER", "NODES").count(b",localhost") == (2 if hostname else 0))

    def begin_move(self):
        # The new owner's claim wins only if it has a later epoch than the old owner's.
        until(lambda: len({epochs(self.owner), epochs(self.other)}) == 1 and len(epochs(self.owner)) == 2, "gossip")
        self.other.ask("CLUSTER", "SETSLOT", self.slot, "IMPORTING", self.owner.id)
        self.owner.ask("CLUSTER", "SETSLOT", self.slot, "MIGRATING", self.other.id)

    def move_keys(self, count=1_000_000):
        if keys := self.owner.ask("CLUSTER", "GETKEYSINSLOT", self.slot, count):
            self.owner.ask("MIGRATE", *self.other.resp, "", 0, 1000 * WAIT_SECONDS_MAX, "KEYS", *keys)

    def end_move(self):
        for node in (self.other, self.owner):
            node.ask("CLUSTER", "SETSLOT", self.slot, "NODE", self.other.id)
        self.owner, self.other = self.other, self.owner


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with Deployment(tmp_path_factory.mktemp("cluster")) as site:
        yield RedisCluster(site)


@pytest.fixture
def cluster(shared_cluster):
    shared_cluster.owner.ask("FLUSHALL")
    shared_cluster.announce("ip")
    return shared_cluster


def serve(site, node, *options):
    service = site.serve("--store", f"redis://{node.at}", "--cores", max(os.sched_getaffinity(0)), *options)
    wait_for(service, '"ready"')
    return service


def wait_for(service, text):
    until(lambda: text in service.get("/readyz").text, lambda: f"{text}: {service.process.logged()}")


# The redirections name an IP address, an empty host, a host name, and the host "?".
@pytest.mark.parametrize("endpoint", [("ip",), ("unknown-endpoint",), ("hostname", "localhost"), ("hostname",)])
def test_moved_and_ask_are_followed(site, cluster, endpoint):
    cluster.announce(*endpoint)
    service = serve(site, cluster.other, "-m", "push")
    function = service.register(abs)
    before = [Call(function, -number) for number in range(3)]
    submit(service, *before)

    cluster.begin_move()
    cluster.move_keys(4)
    wait_for(service, "moving the hash slot")
    assert post(service, Call(function, -1)).status_code == 503, "the keys are split between two nodes"

    cluster.move_keys()
    wait_for(service, '"ready"')
    during = [Call(function, call) for call in before]
    submit(service, *during)
    with worker(service):
        assert [value(service, call) for call in during] == [0, 1, 2]
        cluster.end_move()
        check_works(service)
    assert service.get("/").json()["tasks"]["completed"] == 7


def test_tasks_end_once_while_the_slot_moves_back_and_forth(site, cluster):
    service = serve(site, cluster.owner, "-m", "push")
    results = []
    with worker(service), Client(service.base) as client:
        load = threading.Thread(target=lambda: results.extend(client.map(abs, range(-3000, 0), chunksize=1)))
        load.start()
        for step in range(1, 5):
            until(lambda step=step: int(cluster.owner.ask("HGET", "{faas}:totals", "all_completed") or 0) > 300 * step)
            cluster.begin_move()
            while cluster.owner.ask("CLUSTER", "COUNTKEYSINSLOT", cluster.slot):
                cluster.move_keys(200)
            cluster.end_move()
        load.join(WAIT_SECONDS_MAX)
    assert results == list(range(3000, 0, -1))
    assert service.get("/").json()["tasks"]["completed"] == 3000


def test_a_cluster_that_is_down_is_reported(site, cluster):
    service = serve(site, cluster.owner, "--no-dispatcher")
    cluster.owner.ask("CLUSTER", "DELSLOTS", cluster.slot)
    wait_for(service, "cluster is down")
    cluster.owner.ask("CLUSTER", "ADDSLOTS", cluster.slot)
    wait_for(service, '"ready"')


def test_the_node_in_the_url_may_leave(site):
    cluster = RedisCluster(site)
    cluster.owner.ask("CONFIG", "SET", "cluster-require-full-coverage", "no")
    service = serve(site, cluster.other, "--no-dispatcher")
    cluster.owner.ask("CLUSTER", "FORGET", cluster.other.id)
    cluster.other.process.kill()
    cluster.other.process.wait()
    assert cluster.owner.ask("CLIENT", "KILL", "TYPE", "normal") == 1
    wait_for(service, '"ready"')
