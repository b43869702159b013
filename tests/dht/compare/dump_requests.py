"""Generates the DUMP and replication requests that test_redis.py sends."""

from support.resp import Wire, decoded

from dht.compare.request_family import Family

SCRATCH_KEY = "restored payload"
READS = {
    b"string": ["GET"],
    b"list": ["LRANGE", 0, -1],
    b"set": ["SMEMBERS"],
    b"hash": ["HGETALL"],
    b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
    b"stream": ["XRANGE", "-", "+"],
}
# These REPLCONF options get a reply, and do not make Redis treat the connection as a replica.
OPTIONS = [["capa", "eof"], ["capa", "other"], ["rdb-filter-only", "functions"], ["rdb-filter-only", "other"]]


def restored(payload, wire):
    """Returns the type and the contents that the reference server reads from a payload."""
    reply = wire.ask("RESTORE", SCRATCH_KEY, 0, payload)
    kind = decoded(wire.ask("TYPE", SCRATCH_KEY))
    name, *arguments = READS.get(kind, ["EXISTS"])
    value = decoded(wire.ask(name, SCRATCH_KEY, *arguments))
    wire.ask("DEL", SCRATCH_KEY)
    if kind == b"hash":
        value = dict(zip(value[::2], value[1::2]))
    return reply, kind, sorted(value) if kind == b"set" else value


def same_value(theirs, ours, asked):
    if type(theirs) is not bytes or type(ours) is not bytes:
        return False
    with Wire(asked.redis.socket.getpeername()) as wire:
        return restored(ours, wire) == restored(theirs, wire)


def replconf(maker):
    options = [*OPTIONS, ["rdb-only", maker.one(0, 1, 2, "x")], ["listening-port", maker.integer()], ["nosuch", "1"]]
    return [str(word) if isinstance(word, int) else word for word in maker.one(*options) + maker.one([], *options)]


FAMILY = Family(
    {
        "dump": lambda maker: [maker.key()],
        "replconf": replconf,
        # Only invalid requests are generated, because a valid one would begin a transfer of all data. Transfers are
        # tested in test_redis_exports.py.
        "sync": lambda maker: [maker.key()],
        "psync": lambda maker: maker.one([], ["?"]),
    },
    alone=["dump"],
    never_spoilt=["replconf", "sync", "psync"],
    allowed=[(["dump"], same_value, "another encoding; Redis must restore the same value from both payloads")],
)
