"""Random writes to a dht, and the comparison with a Redis or Valkey that must have exactly its data afterwards.

After each of the `episodes`, let the other server load the append-only files or catch up, and call `check_same`.
"""

import random
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from support.resp import Error, Wire, decoded, encoded
from support.waiting import until

from dht.cluster.replicas import ask
from dht.compare import all_requests
from dht.contents import READ, ask_all, comparable, read_hashes
from dht.replicaof import Address, info

CLIENTS = 3
REQUESTS_PER_CLIENT = 60
# These commands would take over the connection, or are not allowed inside a transaction.
EXCLUDED = ("subscribe", "sync", "replconf", "monitor", "script|debug")
FIELD_EXPIRY = {"hexpire", "hpexpire", "hexpireat", "hpexpireat", "hsetex", "hgetex"}
PRODUCERS = {"xcfgset", "xidmprecord"}
SHORT_MS = 200
FUTURE_MS = 2**42


def commands_of(address: Address) -> set[str]:
    return {row[0].decode() for row in ask(address, "COMMAND")}


def usable_names(known: set[str]) -> list[str]:
    """Returns the generators of requests whose results a server with the `known` commands can store."""
    lacking = set().union(*(group for group in (FIELD_EXPIRY, PRODUCERS) if not group & known))
    names = [name for name in all_requests.DATA if all_requests.FORMS.get(name, name) not in lacking]
    return [name for name in names if not any(word in name for word in EXCLUDED)]


def write_randomly(address: Address, seed: str, family: str, names: list[str]) -> None:
    """Sends random requests, mostly of one family. Each is in a transaction, so that it cannot block."""
    source = random.Random(seed)
    weights = [20 if name in all_requests.FAMILIES[family] else 0.1 if "flush" in name else 1 for name in names]
    requests = all_requests.initial_keys(source, names, family)
    for name in source.choices(names, weights, k=REQUESTS_PER_CLIENT):
        requests.append(all_requests.request(source, True, name, names))
    with Wire(address) as wire:
        wire.ask("SELECT", source.choice([0, 0, 1]))
        for words in [each.words for each in requests if each.words]:
            wire.send(b"".join(map(encoded, [[b"MULTI"], words, [b"EXEC"]])))
            for _ in range(3):
                wire.reply()


def run(address: Address, commands: list[list]) -> None:
    with Wire(address) as wire:
        replies = ask_all(wire, commands)
    errors = [(words[:2], reply) for words, reply in zip(commands, replies) if isinstance(reply, Error)]
    assert not errors, errors


def rare_effects(has_producers: bool) -> list[list]:
    """Returns commands whose effects the random requests seldom have."""
    large = [f"element {number:060}" for number in range(3000)]
    commands = [
        ["FLUSHALL"],
        ["SADD", "large", *large],
        ["PEXPIREAT", "large", FUTURE_MS],
        ["COPY", "large", "copied", "DB", 2],
        ["COPY", "large", "moved"],
        ["MOVE", "moved", 3],
        ["RENAME", "large", "renamed"],
        ["SWAPDB", 2, 3],
        ["APPEND", "empty", ""],
        ["BITFIELD", "grown", "SET", "u8", 800, 0],
        ["PFADD", "dense", *large],
        ["PFCOUNT", "dense"],
        ["RPUSH", "list", *"abcabc"],
        ["LINSERT", "list", "AFTER", "c", "a"],
        ["LINSERT", "list", "BEFORE", "b", "c"],
        ["LREM", "list", -2, "a"],
        *(["XADD", "stream", f"{number}-1", "field", number] for number in range(1, 10)),
        ["XGROUP", "CREATE", "stream", "", 0],
        ["XREADGROUP", "GROUP", "", "reader", "COUNT", 8, "STREAMS", "stream", ">"],
        ["XCLAIM", "stream", "", "other", 0, "5-1", "RETRYCOUNT", 7, "TIME", 1234],
        ["XTRIM", "stream", "MINID", 3],
        ["XDEL", "stream", "5-1"],
        ["COPY", "stream", "pending without entries"],
        ["XGROUP", "CREATE", "empty stream", "group", "$", "MKSTREAM"],
        ["RENAME", "empty stream", "renamed stream"],
        ["EVAL", "redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]))", 2, "stream", "restored"],
    ]
    return commands + [["XADD", "once", "IDMP", "producer", 1, "MAXLEN", 0, "*", "a", 1]] * has_producers


def let_keys_expire(address: Address, has_field_expiry: bool) -> None:
    """Changes values shortly before and after their expiry, which has passed when a file is loaded."""
    soon = int(time.time() * 1000) + SHORT_MS
    commands = [["MULTI"]]
    for key in ("rescued", "expired", "recreated"):
        commands += [["DEL", key], ["RPUSH", key, "old"], ["PEXPIREAT", key, soon], ["RPUSH", key, "later"]]
        commands += [["SET", f"{key} string", "old", "PXAT", soon], ["APPEND", f"{key} string", "later"]]
        if has_field_expiry:
            commands += [["HSET", "fields", key, 1], ["HPEXPIREAT", "fields", soon, "FIELDS", 1, key]]
            commands += [["HINCRBY", "fields", key, 1]]
    commands += [["PERSIST", "rescued"], ["PEXPIREAT", "rescued string", FUTURE_MS]]
    commands += [["HPERSIST", "fields", "FIELDS", 1, "rescued"]] * has_field_expiry
    run(address, [*commands, ["EXEC"]])
    until(lambda: time.time() * 1000 > soon + 1, "the expiry")
    run(address, [["RPUSH", "recreated", "new"], ["APPEND", "recreated string", "new"]])
    run(address, [["HINCRBY", "fields", "recreated", 5]])


def evict(address: Address) -> None:
    limit = int(info(address, "memory")["used_memory"]) + 2_000_000
    run(address, [["CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random"]])
    for first in range(0, 600, 50):
        run(address, [["SET", f"filler {number}", "v" * 10_000] for number in range(first, first + 50)])
    until(lambda: info(address, "stats")["evicted_keys"] != "0", "an eviction")
    run(address, [["CONFIG", "SET", "maxmemory", 0]])


def episodes(
    address: Address, known: set[str], seed: int = 0, families: Iterable[str] = all_requests.FAMILIES
) -> Iterator[str]:
    """Writes to the dht at `address`, and yields a name after each episode. The server is idle at that time.

    `known` has the commands of the server that must load the data. Without those for expiring fields or for idempotent
    producers, the episodes create no such data.
    """
    names = usable_names(known)
    with ThreadPoolExecutor(CLIENTS) as pool:
        for family in families:
            seeds = [f"{family} {seed} {client}" for client in range(CLIENTS)]
            for client in [pool.submit(write_randomly, address, each, family, names) for each in seeds]:
                client.result()
            remove_short_lived_keys(address)
            yield f"{family} {seed}"
    run(address, rare_effects(bool(PRODUCERS & known)))
    let_keys_expire(address, bool(FIELD_EXPIRY & known))
    yield "rare effects and expiry"
    evict(address)
    yield "eviction"


def remove_short_lived_keys(address: Address) -> None:
    """Removes the keys that could expire during a comparison, or of which a field could."""
    limit = time.time() * 1000 + 900_000
    for (database, key), (kind, expiry, value) in keys_of(address).items():
        expiries = [expiry, *(at for _, at in value.values())] if kind == b"hash" else [expiry]
        if any(0 <= at < limit for at in expiries):
            run(address, [["SELECT", database], ["DEL", key]])


def as_map(words: list) -> dict:
    return dict(zip(words[::2], words[1::2]))


def read_stream(wire: Wire, key: bytes) -> tuple:
    """Returns everything about a stream that a command can set."""
    stream = as_map(decoded(wire.ask("XINFO", "STREAM", key, "FULL", "COUNT", 0)))
    groups = []
    for group in map(as_map, stream[b"groups"]):
        # Redis lists the owner of the entries that XNACK has released, which has no name.
        consumers = [name for _, name, *_ in group[b"consumers"] if name]
        groups.append(
            (group[b"name"], group[b"last-delivered-id"], group[b"entries-read"], group[b"pending"], consumers)
        )
    return stream[b"entries"], stream[b"last-generated-id"], stream[b"entries-added"], groups


def keys_of(address: Address) -> dict:
    """Returns the type, the expiry and the value of each key, by its database and its name."""
    found = {}
    with Wire(address) as wire:
        for database in [name.removeprefix("db") for name in info(address, "keyspace")]:
            for key in ask_all(wire, [["SELECT", database], ["KEYS", "*"]])[1]:
                kind, expiry = ask_all(wire, [["TYPE", key], ["PEXPIRETIME", key]])
                if kind == b"stream":
                    value = read_stream(wire, key)
                elif kind in READ:
                    command, *arguments = READ[kind]
                    value = comparable(wire, kind, key, ask_all(wire, [[command, key, *arguments]])[0])
                elif not (value := dict(read_hashes(wire, [key])).get(key)):
                    continue
                found[database, key] = kind, expiry, value
    return found


def data_of(address: Address) -> dict:
    libraries = sorted(library[-1] for library in ask(address, "FUNCTION", "LIST", "WITHCODE"))
    return keys_of(address) | {"libraries": libraries}


def check_same(dht: Address, other: Address, episode: str) -> None:
    """Checks that `other` has exactly the data of `dht`, and that none of the commands from `dht` has failed there."""
    ours, theirs = data_of(dht), data_of(other)
    for key in ours | theirs:
        assert ours.get(key) == theirs.get(key), f"{episode}: {key}"
    assert info(other, "stats").get("unexpected_error_replies", "0") == "0", f"{episode}: {info(other, 'errorstats')}"
