"""A gathered server with many CPUs has the limits and the costs of a server with one. A spread one shares its clients."""

import collections
import contextlib
import re
import signal
from pathlib import Path

import pytest
import redis
from support.processes import freeze
from support.resp import Wire
from support.waiting import until

from dht.server import AS_CLUSTER, Server

MONITORING = ["INFO", "INFO all", "ROLE", "CLIENT LIST", "SLOWLOG GET", "LATENCY LATEST", "MEMORY STATS", "ACL LOG"]


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "8")
    with Server(*AS_CLUSTER, "--spread", "auto") as server, redis.Redis(*server.resp) as client:
        until(lambda: client.info("cpu")["arrangement"] == "gathered", "the server to gather")
        yield server


def turns_of_last_core(server):
    return int(re.search(r'reactor_turns_total{core="7"} (\d+)', server.get("/metrics")[1])[1])


def test_repeated_monitoring_commands_do_not_wake_idle_cores(server):
    def idle_turns():
        before = turns_of_last_core(server)
        for command in MONITORING * 20:
            assert not wire.ask(*command.split()).startswith(b"-")
        return turns_of_last_core(server) - before

    # The first commands and the requests for the metrics do wake the core.
    with Wire(server.resp) as wire:
        until(lambda: idle_turns() < 20, "fewer turns than repetitions")


def test_repeated_info_has_the_current_counters_of_the_process(server):
    def is_resident_memory_right():
        reported = client.info()["used_memory_rss"]
        status = Path(f"/proc/{server.process.pid}/status").read_text()
        return reported == pytest.approx(int(re.search(r"VmRSS:\s+(\d+)", status)[1]) * 1024, rel=0.05)

    with redis.Redis(*server.resp) as client:
        until(is_resident_memory_right, "the memory at the start")
        client.setrange("large", 15_000_000, "x")
        until(is_resident_memory_right, "the memory with a large value")
        for _ in range(5):
            before = client.info()
            client.echo("x" * 100_000)
            after = client.info()
            assert after["total_net_output_bytes"] > before["total_net_output_bytes"] + 100_000
            assert after["core0_turns"]["turns"] > before["core0_turns"]["turns"]


def test_monitoring_shows_each_change_of_an_idle_core(server):
    def observe():
        seen = {(len(client.client_list()), "cmdstat_echo" in client.info("all")) for _ in range(4)}
        assert len(seen) == 1, seen
        return seen.pop()

    with redis.Redis(*server.resp) as client:
        assert observe() == (2, False)
        with Wire(server.cores[-1]) as visitor:
            visitor.ask("ECHO", "hello")
            assert b"core=7" in visitor.ask("CLIENT", "INFO")
            assert observe() == (3, True)
        until(lambda: len(client.client_list()) == 2, "the visitor to leave")
        assert observe() == (2, True)
        _, info = client.pipeline(transaction=False).config_resetstat().info("all").execute()
        assert "cmdstat_echo" not in info and info["core7_turns"]["turns"] > 0


def test_keys_of_one_slot_may_fill_the_tracking_table(server):
    with Wire(server.resp) as wire, redis.Redis(*server.resp) as client:
        client.config_set("tracking-table-max-keys", 100)
        wire.ask("HELLO", 3)
        wire.ask("CLIENT", "TRACKING", "ON")
        for prefix in "{tag}", "spread":
            wire.send(b"".join(f"GET {prefix}{number}\r\n".encode() for number in range(150)) + b"PING\r\n")
            while wire.reply() != b"+PONG\r\n":
                pass
            assert client.info("stats")["tracking_total_keys"] == 100


def core_of(wire):
    return int(re.search(rb"core=(\d+)", wire.ask("CLIENT", "INFO"))[1])


def test_the_core_of_the_log_serves_only_its_own_port(monkeypatch, tmp_path):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "9")
    with Server(*AS_CLUSTER, "--spread", "always", "--data", tmp_path) as server, contextlib.ExitStack() as stack:
        # Core 0 accepts all these connections in one burst.
        freeze(server.process)
        wires = [stack.enter_context(Wire(server.resp)) for _ in range(120)]
        server.process.send_signal(signal.SIGCONT)
        clients = collections.Counter(map(core_of, wires))
        assert sorted(clients) == list(range(1, 9)) and max(clients.values()) <= 20, clients
        assert core_of(stack.enter_context(Wire(server.cores[0]))) == 0
