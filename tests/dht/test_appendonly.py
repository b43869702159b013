"""Tests that `appendonly yes` loses no acknowledged write when the process is killed."""

import contextlib
import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.waiting import until

from dht.server import Server

WRITERS = 4


def connect(server):
    return redis.Redis(*server.resp, retry=Retry(NoBackoff(), 0))


def count_up(server, writer, steps, seed):
    """Increments a counter until the server is gone, and kills it after `steps` replies. Returns the last reply."""
    chance, acknowledged = random.Random(seed), 0
    with connect(server) as client, contextlib.suppress(redis.ConnectionError):
        for _ in range(steps):
            pipeline = client.pipeline(transaction=chance.random() < 0.3)
            size = chance.choices([10, 2000, 100_000], [80, 19, 1])[0]
            pipeline.set(f"filler:{chance.randrange(50)}", bytes(size)).incr(f"counter:{writer}")
            acknowledged = pipeline.execute()[1]
        server.process.kill()
    return acknowledged


@pytest.mark.parametrize("spread", ["auto", "always"])
@pytest.mark.parametrize("driver", ["auto", "epoll"])
def test_a_kill_loses_no_acknowledged_write(tmp_path, monkeypatch, full, driver, spread):
    monkeypatch.setenv("RINGWISE_IO", driver)
    (tmp_path / "redis.conf").write_text(f"dir {tmp_path}\nappendonly yes\n")
    # Small sizes let the kills hit snapshots and changes of the segment.
    sizes = ["--log-segment", "256kb", "--snapshot-after", "512kb"]
    server = Server("--config", tmp_path / "redis.conf", "--spread", spread, *sizes)
    with server, ThreadPoolExecutor(WRITERS) as pool:
        for kill in range(200 if full else 4):
            steps = random.Random(kill).randrange(1, 150)
            runs = [pool.submit(count_up, server, writer, steps, f"{kill} {writer}") for writer in range(WRITERS)]
            acknowledged = [run.result() for run in runs]
            server.process.communicate()
            assert server.process.returncode == -9
            with connect(server.start()) as client:
                for writer, count in enumerate(acknowledged):
                    assert int(client.get(f"counter:{writer}") or 0) >= count, f"kill {kill}"


def test_config_set_turns_batch_into_write_whose_records_are_synced_unasked(tmp_path):
    options = ["--data", tmp_path, "--durability", "batch", "--log-segment", "1mb"]
    with Server(*options) as server, connect(server) as client:
        client.set("key", 1)
        client.config_set("appendonly", "yes")
        client.set("key", 2)
        assert client.execute_command("WAITAOF", 1, 0, 0) == [1, 0]
        before = client.info("persistence")
        assert before["durability"] == "write"
        client.set("key", 3)
        until(lambda: client.info("persistence")["log_syncs"] > before["log_syncs"], "a sync")
