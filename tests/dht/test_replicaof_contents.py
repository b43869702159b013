"""Tests dht as a replica of each version of Redis and Valkey.

The primary receives random requests from the generators of compare/test_redis.py. dht must then have the same contents.
--full runs more seeds, and adds Redis 6.
"""

import random

from support.installs import conda_program
from support.redis_server import Redis
from support.reference_servers import Reference, version_of
from support.resp import Wire, encoded

from dht.cluster.replicas import ask
from dht.compare import all_requests
from dht.compare.allowed import is_comparable
from dht.replicaof import Address, catch_up, check_equal, follow
from dht.server import Server

FULL_ROUNDS = 34
REQUESTS_PER_FAMILY = 60
# These commands would take over the connection, or are not allowed inside a transaction.
EXCLUDED = ("subscribe", "sync", "replconf", "monitor", "script|debug")
# Some versions of Redis overflow or crash if these commands have a number near the limits of 64 bits.
OVERFLOWING = ("bitfield", "decrby", "lset", "setrange")


def is_defined(request: all_requests.Request, version: tuple) -> bool:
    overflows = request.name in OVERFLOWING and any(b"922337203685477" in word for word in request.words)
    return not overflows and is_comparable(request, version)


def write_randomly(primary: Address, seed: str, family: str, known: set[str], version: tuple) -> list:
    """Sends random requests to the primary, and returns them.

    Each request gets a transaction of its own, so that it cannot block. The test still covers writes outside
    transactions, because Redis 7 replicates a transaction with a single write as a plain command.
    """
    source = random.Random(seed)
    names = [name for name in all_requests.DATA if all_requests.FORMS.get(name, name).split("|")[0] in known]
    names = [name for name in names if not any(word in name for word in EXCLUDED)]
    weights = [20 if name in all_requests.FAMILIES[family] else 1 for name in names]
    requests = all_requests.initial_keys(source, names, family)
    for name in source.choices(names, weights, k=REQUESTS_PER_FAMILY):
        requests.append(all_requests.request(source, False, name, names))
    sent = [each.words for each in requests if each.words and is_defined(each, version)]
    with Wire(primary) as wire:
        wire.ask("SELECT", source.choice([0, 0, 1]))
        for words in sent:
            wire.send(b"".join(map(encoded, [[b"MULTI"], words, [b"EXEC"]])))
            for _ in range(3):
                wire.reply()
    return sent


def check_server(program: str, is_diskless: bool, rounds: int) -> None:
    version = version_of(program)
    options = {"repl_diskless_sync": "yes" if is_diskless else "no", "repl_diskless_sync_delay": 0, "hz": 100}
    with Redis(program, **options) as redis, Redis(program) as witness, Server("--max-value", "512mb") as dht:
        known = {row[0].decode() for row in ask(redis.resp, "COMMAND")}
        ask(witness.resp, "REPLICAOF", *redis.resp)
        for number in range(rounds):
            for index, family in enumerate(all_requests.FAMILIES):
                seed = f"{family} {number}"
                sent = write_randomly(redis.resp, seed, family, known, version)
                # Once per round, force a full sync, so that dht receives the keys in a snapshot rather than as
                # commands. Each round does this for a different family of commands.
                if index == number % len(all_requests.FAMILIES):
                    assert ask(dht.resp, "REPLICAOF", "NO", "ONE") == b"OK"
                    follow(dht.resp, redis.resp)
                    catch_up(witness.resp, redis.resp)
                try:
                    check_equal(dht.resp, redis.resp, witness.resp)
                except AssertionError:
                    print(*map(all_requests.shown, sent), f"{program}, seed {seed}", sep="\n")
                    raise
                ask(redis.resp, "FLUSHALL")


def test_contents_are_equal_after_random_requests(reference: Reference, full: bool) -> None:
    # Half of the servers send their snapshots in each of the two forms.
    is_diskless = reference.version[0] == 8 or reference.version < (7, 4)
    check_server(reference.program, is_diskless, FULL_ROUNDS if full else 1)
    if full and reference.version == (7, 4):
        check_server(str(conda_program("redis-server", "6.2.6")), is_diskless, FULL_ROUNDS)
