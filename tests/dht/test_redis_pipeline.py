"""Tests long pipelines whose requests are all written before any reply is read."""

import time

import redis
from support.resp import Wire, encoded
from support.timeouts import WAIT_SECONDS_MAX

from dht.background import repeating

VALUES = {b"key:%d" % number: b"value %d" % number for number in range(1000)}
PAUSE_SECONDS = 0.001


def test_a_pipeline_of_a_million_requests(server):
    """A second client sends single requests at the same time."""

    def ask_another_key():
        assert other.ask("GET", "other") == b"$-1\r\n"
        time.sleep(PAUSE_SECONDS)

    requests = b"".join(encoded([b"GET", key]) for key in VALUES)
    replies = b"".join(b"$%d\r\n%b\r\n" % (len(value), value) for value in VALUES.values())
    with Wire(server.resp) as wire, Wire(server.resp) as other, repeating(ask_another_key):
        wire.ask("MSET", *(word for pair in VALUES.items() for word in pair))
        for _ in range(1000):
            wire.send(requests)
        with wire.socket.makefile("rb") as incoming:
            for _ in range(1000):
                assert incoming.read(len(replies)) == replies


def test_a_long_pipeline_of_redis_py(server, full):
    rounds = 1000 if full else 20
    with redis.Redis(*server.resp, socket_timeout=WAIT_SECONDS_MAX) as client:
        client.mset(VALUES)
        pipeline = client.pipeline(transaction=False)
        for key in [*VALUES] * rounds:
            pipeline.get(key)
        assert pipeline.execute() == [*VALUES.values()] * rounds
