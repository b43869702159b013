"""Tests a redis-py pipeline of a million requests, which are all written before any reply is read.

A second client sends single requests at the same time. Its latency is printed but not checked, because it depends on
the machine as much as on the server.
"""

import multiprocessing
import time

import redis
from support.resp import Wire

from dht.server import Server

REQUESTS = 1_000_000
KEYS = 1000
PAUSE_SECONDS = 0.001


def ask_until(over, address, times):
    """Sends one request at a time. It runs in its own process, because a thread would contend for the GIL."""
    waited = []
    with Wire(address) as wire:
        while not over.is_set():
            began = time.perf_counter()
            assert wire.ask("GET", f"other:{len(waited)}") == b"$-1\r\n"
            waited.append(time.perf_counter() - began)
            time.sleep(PAUSE_SECONDS)
    times.put(sorted(waited))


def test_a_pipeline_of_a_million_requests():
    with Server() as server:
        over, times = multiprocessing.Event(), multiprocessing.Queue()
        other = multiprocessing.Process(target=ask_until, args=(over, server.resp, times), daemon=True)
        host, port = server.resp
        r = redis.Redis(host=host, port=port, socket_timeout=60)
        values = {f"key:{number}": b"value %d" % number for number in range(KEYS)}
        r.mset(values)
        pipeline = r.pipeline(transaction=False)
        for _ in range(REQUESTS // KEYS):
            for key in values:
                pipeline.get(key)
        other.start()
        began = time.monotonic()
        answers = pipeline.execute()
        seconds = time.monotonic() - began
        over.set()
        waited = times.get(timeout=60)
        other.join()
        assert answers == list(values.values()) * (REQUESTS // KEYS)
        p50, p99, most = (1000 * waited[int(share * (len(waited) - 1))] for share in (0.5, 0.99, 1))
        print(f"  {REQUESTS} requests in {seconds:.1f} s; beside them {len(waited)} of another client: ", end="")
        print(f"p50 {p50:.2f} ms, p99 {p99:.2f} ms, at most {most:.2f} ms")
