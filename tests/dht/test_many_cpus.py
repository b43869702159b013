"""A gathered server with many CPUs has the limits and the costs of a server with one."""

import pytest
import redis
from support.resp import Wire
from support.waiting import until

from dht.server import Server


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "8")
    with Server("--spread", "auto") as server, redis.Redis(*server.resp) as client:
        until(lambda: client.info("cpu")["arrangement"] == "gathered", "the server to gather")
        yield server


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
