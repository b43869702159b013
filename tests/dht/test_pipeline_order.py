"""On 16 threads, concurrent pipelines give only results that Redis could give, also through `kill -9`."""

from functools import partial

import pytest
from support.programs import DHT
from support.redis_server import Redis
from support.resp import Wire, decoded
from support.timeouts import QUICK_ELECTIONS

from dht.cluster.replicas import Cluster
from dht.contents import ask_all, ask_each
from dht.pipelines import History, Violation
from dht.server import Server

SPREAD = ["--spread", "always"]


@pytest.fixture(autouse=True)
def many_threads(monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "16")


def check_replies(address, seeds):
    for seed in range(seeds):
        history = History(seed)
        history.run(partial(Wire, address), rounds=10)
        with Wire(address) as wire:
            history.check(wire)


def check_kills(server, kills, may_lose_replies=False):
    for seed in range(kills):
        history = History(seed)
        history.run(partial(Wire, server.resp), rounds=2, crash=server.kill)
        server.start()
        with Wire(server.resp) as wire:
            history.check(wire, may_lose_replies)


@pytest.mark.parametrize("options", [[], ["--strict-pipelines", "--parallel-pipelines"]], ids=["default", "strict"])
def test_concurrent_pipelines_have_a_serial_order(options, full):
    with Server(*SPREAD, *options) as server:
        check_replies(server.resp, 100 if full else 4)


def test_the_checker_accepts_redis():
    with Redis(appendonly="yes", appendfsync="always") as server:
        check_kills(server, 2)


def test_the_checker_rejects_parallel_pipelines():
    with Server(*SPREAD, "--parallel-pipelines") as server, pytest.raises(Violation, match="no serial order"):
        check_replies(server.resp, 100)


@pytest.mark.parametrize("durability", ["sync", "batch"])
def test_a_kill_keeps_a_prefix_of_the_pipelines(durability, tmp_path, full):
    with Server(*SPREAD, "--data", tmp_path / "data", "--durability", durability) as server:
        check_kills(server, 50 if full else 4, may_lose_replies=durability == "batch")


def test_a_failover_keeps_a_prefix_of_the_pipelines(full):
    with Cluster(DHT, *SPREAD, *QUICK_ELECTIONS) as cluster:
        leader = cluster.form()
        for seed in range(10 if full else 2):
            history = History(seed)
            history.run(partial(cluster.connect, leader), rounds=4, crash=partial(cluster.kill, leader))
            cluster.start(leader)
            leader = cluster.settle()
            with cluster.connect(leader) as wire:
                history.check(wire)


def test_a_long_pipeline_marks_only_the_keys_that_it_uses():
    inspected = [f"inspected {number}" for number in range(50)]
    used = [f"used {number}" for number in range(50)]
    with Server(*SPREAD) as server, Wire(server.resp) as wire:
        wire.ask("SET", "model", 1)
        value = decoded(wire.ask("DUMP", "model"))
        ask_each(wire, "RESTORE", inspected + used, 0, value, "IDLETIME", 10_000)
        inspections = [[name, key] for name in ("EXISTS", "TYPE", "TTL", "PEXPIRETIME") for key in inspected]
        ask_all(wire, inspections + [[name, key] for key in used for name in ("TTL", "GET", "TTL")])
        assert min(ask_all(wire, [["OBJECT", "IDLETIME", key] for key in inspected])) > 5000
        assert max(ask_all(wire, [["OBJECT", "IDLETIME", key] for key in used])) < 5000
