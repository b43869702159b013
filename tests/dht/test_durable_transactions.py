"""Kills a server with SIGKILL, again and again, while clients run transactions on keys of several cores.

After each restart, the data must be the result of a prefix of the history of requests. This means that no request is
partly applied. It also means that if a request survives, so do all requests that were acknowledged before it was sent.
With `--durability sync`, every acknowledged request must survive.

`RINGWISE_KILLS` is the number of kills for each durability mode. The default is 8, or 200 with --full.
"""

import concurrent.futures
import contextlib
import operator
import os
import random
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.server import Server

WRITERS = 6
# Each writer's hash and list grow to this many items, which is too many for the packed encodings.
ITEMS = 200
COPIES = [f"copy{index}" for index in range(4)]
STRINGS = ["count", "token0", "token1", "now", "before", "echo", *COPIES]
# Every fourth transaction also increments a key that all writers share.
SHARED_EVERY = 4
# Each writer repeats a round of this many requests ("steps"): a transaction, a RENAME and an MSET.
ROUND = 3


def padded(number):
    return str(number).ljust(500, ".")


def rounds_after(steps):
    return (steps + ROUND - 1) // ROUND


def send_step(client, writer, step):
    """Sends request number `step` of `writer`, counted from 0, and waits for the reply."""
    prefix = f"{writer}:"
    number = step // ROUND + 1
    if step % ROUND == 1:
        client.rename(prefix + "now", prefix + "before")
    elif step % ROUND == 2:
        client.mset({prefix + "now": number, prefix + "echo": number})
    else:
        transaction = client.pipeline(transaction=True)
        transaction.incr(prefix + "count")
        transaction.set(prefix + "now", 0, nx=True)
        transaction.mset({prefix + name: padded(number) for name in COPIES})
        transaction.hset(prefix + "hash", number % ITEMS, number)
        transaction.rpush(prefix + "inbox", number)
        transaction.lmove(prefix + "inbox", prefix + "list", "LEFT", "RIGHT")
        transaction.ltrim(prefix + "list", -ITEMS, -1)
        transaction.append(f"{prefix}token{(number - 1) % 2}", "x")
        transaction.rename(f"{prefix}token{(number - 1) % 2}", f"{prefix}token{number % 2}")
        if number % SHARED_EVERY == 0:
            transaction.incr("shared")
        assert transaction.execute()[0] == number


def expected_data(steps):
    """Returns the data that a writer's keys must hold after its first `steps` requests."""
    if steps == 0:
        return {}
    number = rounds_after(steps)
    recent = [str(item) for item in range(max(1, number - ITEMS + 1), number + 1)]
    renames = (steps + 1) // ROUND
    msets = steps // ROUND
    data = {
        "count": str(number),
        f"token{number % 2}": "x" * number,
        "hash": {str(int(item) % ITEMS): item for item in recent},
        "list": recent,
        "now": str(msets) if renames == msets else None,
        "before": str(renames - 1) if renames else None,
        "echo": str(msets) if msets else None,
        **dict.fromkeys(COPIES, padded(number)),
    }
    return {name: value for name, value in data.items() if value}


def recovered_steps(client, writer):
    """Returns how many of a writer's requests the server has kept.

    Fails if no prefix of the writer's requests would produce the data that the server has.
    """
    data = {name: client.get(f"{writer}:{name}") for name in STRINGS}
    data |= {name: client.lrange(f"{writer}:{name}", 0, -1) for name in ["inbox", "list"]}
    data["hash"] = client.hgetall(f"{writer}:hash")
    data = {name: value for name, value in data.items() if value}
    last = ROUND * int(data.get("count", 0))
    matches = [steps for steps in range(max(0, last - ROUND + 1), last + 1) if expected_data(steps) == data]
    assert matches, f"the data of writer {writer} are torn: {data}"
    return matches[0]


def connect(server):
    return redis.Redis(*server, decode_responses=True, socket_timeout=WAIT_SECONDS_MAX, retry=Retry(NoBackoff(), 0))


class History:
    """Records which requests the writers have sent since the server started, and which were acknowledged."""

    def __init__(self, steps):
        self.initial = steps
        self.acknowledged = list(steps)
        # `preceding[writer][n]` is a copy of `acknowledged` from the moment when that writer sent its nth request.
        self.preceding = [{count: steps} for count in steps]
        self.is_killed = threading.Event()

    def write_until_killed(self, server, writer):
        try:
            with connect(server) as client:
                while True:
                    step = self.acknowledged[writer]
                    self.preceding[writer][step + 1] = list(self.acknowledged)
                    send_step(client, writer, step)
                    self.acknowledged[writer] += 1
        except redis.ConnectionError:
            if not self.is_killed.is_set():
                raise

    def await_progress(self, writers):
        """Waits until every writer has had a request acknowledged, or a writer has failed."""
        until(
            lambda: all(map(operator.gt, self.acknowledged, self.initial)) or any(each.done() for each in writers),
            "writes",
        )

    def check(self, recovered, durability):
        for writer, steps in enumerate(recovered):
            assert steps >= self.initial[writer], f"{recovered} lack data of the previous start: {self.initial}"
            assert steps in self.preceding[writer], f"writer {writer} never sent request {steps}"
            required = self.acknowledged if durability == "sync" else self.preceding[writer][steps]
            assert all(kept >= least for kept, least in zip(recovered, required)), f"{recovered} lack {required}"


@contextlib.contextmanager
def killed_server(folder, durability):
    """Starts a server on all CPUs, yields its address, and kills the server with SIGKILL at the end of the block."""
    options = ["--data", folder, "--durability", durability, "--log-level", "error"]
    options += ["--snapshot-after", "256kb", "--log-segment", "256kb"]
    server = Server(*options).start()
    try:
        yield server.resp
    finally:
        server.kill()


def recover(server, history, durability):
    """Checks the data of a restarted server, and returns for each writer the number of requests that survived."""
    with connect(server) as client:
        recovered = [recovered_steps(client, writer) for writer in range(WRITERS)]
        shared = sum(rounds_after(steps) // SHARED_EVERY for steps in recovered)
        assert int(client.get("shared") or 0) == shared, "the shared key does not match the writers' keys"
    history.check(recovered, durability)
    return recovered


def kill_repeatedly(folder, durability, full):
    kills = int(os.environ.get("RINGWISE_KILLS", "200" if full else "8"))
    rng = random.Random(durability)
    history = History([0] * WRITERS)
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        for _ in range(kills):
            with killed_server(folder, durability) as server:
                recovered = recover(server, history, durability)
                history = History(recovered)
                writers = [pool.submit(history.write_until_killed, server, writer) for writer in range(WRITERS)]
                history.await_progress(writers)
                time.sleep(rng.uniform(0.02, 0.3))
                history.is_killed.set()
            for writer in writers:
                writer.result()
        with killed_server(folder, durability) as server:
            recovered = recover(server, history, durability)
    assert min(recovered) > 0, f"a writer made no progress: {recovered}"


def test_sync_keeps_every_acknowledged_transaction(tmp_path, full):
    kill_repeatedly(tmp_path, "sync", full)


def test_batch_keeps_a_prefix_of_whole_transactions(tmp_path, full):
    kill_repeatedly(tmp_path, "batch", full)
