"""Tests that subscribers, publishers and monitors receive the same bytes from dht as from Redis 7.4."""

import contextlib
import random
import re

from support.resp import Wire, encoded

EPISODES = 40
STEPS = 40
CHANNELS = ["a", "ab", "b", ""]
# No channel matches two of these patterns, because the order of the resulting messages is unspecified.
PATTERNS = ["a*", "[b]", "c?"]
END = b"end of step"


def exchange(wire, *requests):
    """Sends requests followed by a PING, and returns everything that arrives before the reply to that PING."""
    wire.send(b"".join(encoded([word.encode() for word in words]) for words in requests))
    replies = []
    wire.send(encoded([b"PING", END]))
    while END not in (reply := wire.reply()):
        replies.append(reply)
    return replies


def draw(rng):
    """Returns the requests of one step."""
    prefix = rng.choice(["", "P", "S"])
    names = rng.choices(PATTERNS if prefix == "P" else CHANNELS, k=rng.randint(1, 3))
    publish = [rng.choice(["PUBLISH", "SPUBLISH"]), rng.choice(CHANNELS), "x" * rng.choice([0, 5, 20_000])]
    return rng.choice(
        [
            *[[[prefix + "SUBSCRIBE", *names]]] * 3,
            *[[publish]] * 3,
            [[prefix + "UNSUBSCRIBE", *names]],
            [["MULTI"], ["SET", "key", "1"], publish, ["PING"], publish, ["EXEC"]],
            [["EVAL", "return redis.call(unpack(ARGV))", "0", *publish]],
            [["PUBSUB", "NUMSUB", *CHANNELS], ["PUBSUB", "SHARDNUMSUB", *CHANNELS], ["PUBSUB", "NUMPAT"]],
            [["PUBSUB", "CHANNELS", "a?"], ["PUBSUB", "SHARDCHANNELS", "b"]],
            [["GET", "missing"], ["PING"], ["CLIENT", "GETNAME"], ["NOSUCH"], ["GET"]],
            [["RESET"]],
        ]
    )


def episode(address, seed):
    """Plays a random sequence of steps. Returns each step with the messages that each connection received after it."""
    rng, steps = random.Random(seed), []
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(address)) for _ in range(4)]
        for wire in wires[:2]:
            wire.ask("HELLO", 3)
        for _ in range(STEPS):
            sender, requests = rng.randrange(len(wires)), draw(rng)
            # The last connection never subscribes, so that it can publish in RESP2.
            if sender == len(wires) - 1 and "SUBSCRIBE" in requests[0][0]:
                continue
            replies = exchange(wires[sender], *requests)
            steps.append((sender, requests, replies, [exchange(wire) for wire in wires]))
        for wire in wires:
            wire.ask("RESET")
    return steps


def test_subscribers_receive_the_same_bytes(addresses):
    for seed in range(EPISODES):
        for theirs, ours in zip(*(episode(address, seed) for address in addresses), strict=True):
            assert theirs == ours, f"seed {seed}:\n{theirs!r:.1500}\n{ours!r:.1500}"


def monitored(address):
    """Returns the lines that a monitor receives, without their times and port numbers."""
    with Wire(address) as monitor, Wire(address) as client:
        lines = [monitor.ask("MONITOR")]
        client.ask("SET", "key", bytes(range(256)))
        for request in [
            "SELECT 3",
            "CONFIG GET maxmemory",
            "NOSUCH",
            "AUTH user secret",
            "HELLO 2 AUTH default secret SETNAME name",
            "EVAL redis.call('SET','a','1')redis.call('GET','b') 0",
            "MULTI",
            "MSET a 1 b 2",
            "EVAL redis.call('GET','a')redis.call('GET','b') 1 a",
            "SELECT 4",
            "PUBLISH a b",
            "EXEC",
            *["WATCH a", "SET a 1", "MULTI", "GET a", "EXEC"],
            "ECHO last",
        ]:
            client.ask(*request.split())
        while b"last" not in lines[-1]:
            lines.append(re.sub(rb"^\+\d+\.\d{6} |:\d+(?=\])", b"", monitor.reply()))
        return [*lines, monitor.ask("GET", "key"), monitor.ask("RESET")]


def test_monitors_receive_the_same_lines(addresses):
    theirs, ours = map(monitored, addresses)
    assert theirs == ours, f"\n{theirs}\n{ours}"
