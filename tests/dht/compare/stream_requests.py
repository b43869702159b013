"""Generates requests on streams for test_redis.py.

Two servers never agree on the time, so the requests must not depend on it. Entry IDs are usually given explicitly. An
automatic ID is requested only if the stream's last ID is in the future, because the next ID then follows from the last
one and not from the clock. The min-idle-time argument of a request is either zero or far from the actual idle time of
every entry. The times in replies are compared with a tolerance.
"""

import re

from support.resp import decoded

from dht.compare.request_family import Family

LARGEST = b"%d" % (2**64 - 1)
EDGE_IDS = [b"0", b"0-0", b"0-1", LARGEST, b"3-" + LARGEST, LARGEST + b"-" + LARGEST, b"+3-01", b" 2"]
BAD_IDS = [b"", b"-", b"+", b"$", b"1-", b"-1", b"1-2-3", b"abc", b"1-*", b"(", b"(-", b"%d" % 2**64, b"0" * 128]
FUTURE_ID = b"99999999999999-*"
# These values cover each length encoding of a Redis listpack. The encoded lengths determine where Redis ends one node
# of a stream and starts the next.
VALUES = [
    b"7",
    b"-7",
    b"200",
    b"5000",
    b"70000",
    b"9000000",
    b"5000000000",
    b"v" * 63,
    b"v" * 64,
    b"v" * 125,
    b"v" * 126,
]
SIZES = [0, 1, 3, 3, 5, 8, 8, 12] * 3 + [101, 210]
IDLE_MS, IDLE_MIN_MS = b"5000000", b"1000000"
MILLISECONDS_APART_MAX = 2000
PRODUCER_FIELDS = slice(14, 26)
INTEGER = re.compile(rb"-?\d+")


def entry_id(m):
    if m.chance(0.1):
        return m.random.choice(m.one(EDGE_IDS, BAD_IDS))
    ms = m.random.randint(0, m.one(3, 3, 10, 90))
    return m.one(b"%d" % ms, *[b"%d-%d" % (ms, m.random.randint(0, 2))] * 4)


def entry_ids(m):
    return [entry_id(m) for _ in range(m.random.randint(1, 5))]


def bound(m, extreme):
    return m.one(extreme, extreme, entry_id(m), b"(" + entry_id(m))


def group(m):
    return m.one(*[b"g"] * 6, b"other", b"")


def consumer(m):
    return m.one(b"alice", b"alice", b"bob", b"\x00\xff")


def count(m):
    return m.integer() if m.chance(0.15) else b"%d" % m.one(0, 1, 1, 2, 3, 5, 50, 100, 120, 200)


def counted(m):
    return ["COUNT", count(m)] if m.chance(0.6) else []


def fields(m):
    names = m.one([b"f"], [b"f"], [b"f", b"12"], [b"g", b"g", b""])
    return [word for name in names for word in (name, m.value() if m.chance(0.1) else m.random.choice(VALUES))]


def trimming(m):
    mode = m.one([], [b"="], [b"~"], [b"~"])
    limit = ["LIMIT", count(m)] if m.chance(0.4 if mode == [b"~"] else 0.05) else []
    return m.one(["MAXLEN", *mode, count(m)], ["MINID", *mode, entry_id(m)]) + limit


def add(m, new_id):
    return [m.key(), *(m.some("NOMKSTREAM", lambda: trimming(m)) if m.chance(0.5) else []), new_id, *fields(m)]


def streams(m, *symbols):
    keys = m.keys(m.one(1, 1, 3))
    return ["STREAMS", *keys, *(m.one(entry_id(m), *symbols) for _ in keys)]


def block(m):
    return ["BLOCK", m.one(b"1", b"1", b"-1", b"abc", b"%d" % (2**63 - 1))] if m.chance(0.15) else []


def idle_min(m):
    return m.one(b"0", b"0", b"0", b"-1", IDLE_MIN_MS, IDLE_MIN_MS, b"abc")


def claim_options(m):
    return m.some(
        "FORCE",
        "JUSTID",
        lambda: ["IDLE", m.one(IDLE_MS, m.integer())],
        lambda: ["TIME", m.integer()],
        lambda: ["RETRYCOUNT", count(m)],
        lambda: ["LASTID", entry_id(m)],
    )


def pending_range(m):
    idle = ["IDLE", idle_min(m)] if m.chance(0.3) else []
    return [*idle, bound(m, b"-"), bound(m, b"+"), count(m), *m.one([], [consumer(m)])]


def position(m, *options):
    return [m.key(), group(m), m.one(b"$", entry_id(m)), *m.some(*options, lambda: ["ENTRIESREAD", count(m)])]


def policy(m):
    return m.one([], ["KEEPREF"], ["DELREF"], ["ACKED"], ["ACKED"])


def counted_ids(m):
    ids = entry_ids(m)
    return ["IDS", b"%d" % len(ids) if m.chance(0.9) else count(m), *ids]


def message(m):
    return [m.one(*[b"p"] * 6, b"q", b""), m.one(*[b"a"] * 4, b"b", b"c", b"")]


def idempotence(m):
    return m.one(["IDMP", *message(m)], ["IDMP", *message(m)], ["IDMPAUTO", message(m)[0]])


def add_once(m):
    options = m.some("NOMKSTREAM", lambda: ["MAXLEN", count(m)], lambda: idempotence(m)) if m.chance(0.3) else []
    new_id = b"*" if m.chance(0.9) else entry_id(m)
    return [m.key(), *idempotence(m), *options, new_id, *m.one([b"f", b"v"], fields(m))]


COMMANDS = {
    "xadd": lambda m: add(m, m.one(entry_id(m), b"%d-*" % m.random.randint(0, 200), b"200-*")),
    "xadd automatic": lambda m: add(m, b"*"),
    "xadd idempotent": add_once,
    "xcfgset": lambda m: [m.key(), *m.some(lambda: ["IDMP-DURATION", count(m)], lambda: ["IDMP-MAXSIZE", count(m)])],
    # A message with an ID in the past would expire at different moments on the two servers.
    "xidmprecord": lambda m: [m.key(), *message(m), m.one(*[FUTURE_ID[:-1] + b"%d" % n for n in (0, 0, 1)], b"+")],
    "xtrim": lambda m: [m.key(), *trimming(m), *(trimming(m) if m.chance(0.05) else [])],
    "xlen": lambda m: [m.key()],
    "xrange": lambda m: [m.key(), bound(m, b"-"), bound(m, b"+"), *counted(m)],
    "xrevrange": lambda m: [m.key(), bound(m, b"+"), bound(m, b"-"), *counted(m)],
    "xdel": lambda m: [m.key(), *entry_ids(m)],
    "xdelex": lambda m: [m.key(), *policy(m), *counted_ids(m)],
    "xackdel": lambda m: [m.key(), group(m), *policy(m), *counted_ids(m)],
    "xtrim with policy": lambda m: [m.key(), *m.one(["MAXLEN", count(m)], ["MINID", entry_id(m)]), *policy(m)],
    "xnack": lambda m: [
        m.key(),
        group(m),
        m.one("SILENT", "FAIL", "FATAL"),
        *counted_ids(m),
        *m.some("FORCE", lambda: ["RETRYCOUNT", count(m)]),
    ],
    "xsetid": lambda m: [
        m.key(),
        m.one(entry_id(m), b"150"),
        *m.some(lambda: ["ENTRIESADDED", count(m)], lambda: ["MAXDELETEDID", entry_id(m)]),
    ],
    "xread": lambda m: [
        *counted(m),
        *block(m),
        *m.one(*[[]] * 20, ["NOACK"], ["GROUP", b"g", b"bob"]),
        *streams(m, b"0", b"0", b"$", b"+", m.one(b"0", b">")),
    ],
    "xreadgroup": lambda m: [
        *m.one(*[["GROUP", group(m), consumer(m)]] * 20, ["NOACK", "COUNT", b"1"]),
        *counted(m),
        *block(m),
        *m.one([], [], [], ["NOACK"]),
        *streams(m, b"0", b">", b">", b">"),
    ],
    "xack": lambda m: [m.key(), group(m), *entry_ids(m)],
    "xpending": lambda m: [m.key(), group(m), *(pending_range(m) if m.chance(0.8) else [])],
    "xclaim": lambda m: [m.key(), group(m), consumer(m), idle_min(m), *entry_ids(m), *claim_options(m)],
    "xautoclaim": lambda m: [
        m.key(),
        group(m),
        consumer(m),
        idle_min(m),
        bound(m, b"-"),
        *counted(m),
        *m.one([], ["JUSTID"]),
    ],
    "xgroup": lambda m: m.one([], ["NOSUCH", m.key(), b"g"]),
    "xgroup|create": lambda m: position(m, "MKSTREAM"),
    "xgroup|setid": position,
    "xgroup|destroy": lambda m: [m.key(), group(m)],
    "xgroup|createconsumer": lambda m: [m.key(), group(m), consumer(m)],
    "xgroup|delconsumer": lambda m: [m.key(), group(m), consumer(m)],
    "xgroup|help": lambda m: [],
    "xinfo": lambda m: m.one([], ["NOSUCH", m.key()]),
    "xinfo|stream": lambda m: [m.key(), *m.one([], ["FULL", *counted(m)])],
    "xinfo|groups": lambda m: [m.key()],
    "xinfo|consumers": lambda m: [m.key(), group(m)],
    "xinfo|help": lambda m: [],
}


def create(m, key):
    usual = fields(m)
    requests = [
        [b"XADD", key, b"%d-%d" % divmod(number + 1, 3), *(usual if m.chance(0.7) else fields(m))]
        for number in range(m.random.choice(SIZES))
    ]
    if m.chance(0.85):
        requests.append([b"XGROUP", b"CREATE", key, b"g", b"0", b"MKSTREAM"])
        for name in m.one([], [b"alice"], [b"alice", b"bob"]):
            requests.append(
                [b"XREADGROUP", b"GROUP", b"g", name, b"COUNT", m.one(b"2", b"4", b"70"), b"STREAMS", key, b">"]
            )
    return requests


def read(key, redis):
    if b"redis_version:7.4" in decoded(redis.ask("INFO", "server")):
        return [["xinfo|stream", key, b"FULL", b"COUNT", b"0"]]
    return [["xrange", key, b"-", b"+"], ["xpending", key, b"g", b"-", b"+", b"1000"]]


def flattened(reply):
    return [item for pair in reply for item in pair] if reply and isinstance(reply[0], tuple) else reply


def same_but_for_times(theirs, ours, _):
    """Compares two replies, allowing small differences in times and any difference in `radix-tree-nodes`."""

    def is_same(one, other, name):
        if isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
            one, other = flattened(one), flattened(other)
            names = [None, *one]
            if name is None and len(one) in (3, 4) and type(one[-1]) is int:
                # This list describes a pending entry. It ends with an unlabelled time and the number of deliveries.
                names[len(one) - 2] = b"idle"
            return all(
                is_same(*each[:2], each[2] if isinstance(each[2], bytes) else None) for each in zip(one, other, names)
            )
        if type(one) is int and type(other) is int and name in (b"idle", b"inactive", b"seen-time", b"active-time"):
            return abs(one - other) <= MILLISECONDS_APART_MAX and (one < 0) == (other < 0)
        return one == other or name == b"radix-tree-nodes"

    if isinstance(theirs, list) and isinstance(ours, list) and b"idmp-duration" not in flattened(theirs):
        # Redis 7.4 lacks the fields of XINFO STREAM that describe idempotent producers.
        theirs, ours = flattened(theirs), list(flattened(ours))
        if ours[PRODUCER_FIELDS][:1] == [b"idmp-duration"]:
            del ours[PRODUCER_FIELDS]
    return is_same(theirs, ours, None)


def number_after(words, index):
    return int(words[index + 1]) if index + 1 < len(words) and INTEGER.fullmatch(words[index + 1]) else -1


def is_comparable(request, version):
    words = [word.upper() for word in request.words]
    name = words[0] if words else b""
    if name == b"COMMAND" and b"STREAMS" in words:
        # When COMMAND extracts keys, Redis looks for them after the word STREAMS wherever it occurs, even if the
        # command itself would refuse the request.
        rest = words[words.index(b"STREAMS") + 1 :]
        return len(rest) % 2 == 0 and len(words) - len(rest) == (7 if words[2] == b"XREADGROUP" else 4)
    if not name.startswith(b"X"):
        return True
    options = {word: number_after(words, index) for index, word in enumerate(words)}
    idle_min_ms = number_after(words, 3) if b"CLAIM" in name else options.get(b"IDLE", 0)
    if 0 < idle_min_ms < int(IDLE_MIN_MS):
        return False
    if version < (8, 2) and options.get(b"ENTRIESREAD", 0) > 0:
        # Redis 8.2 and dht cap this number at the number of added entries.
        return False
    if 0 <= options.get(b"BLOCK", -1) < 2**62 and options[b"BLOCK"] != 1:
        # This request could block for long.
        return False
    if version < (7, 4) and name.startswith(b"XREAD"):
        # Redis 7.0 does not support the ID `+`, and its error messages are different.
        is_balanced = b"STREAMS" not in words or (len(words) - words.index(b"STREAMS")) % 2 == 1
        return is_balanced and b"+" not in words and options.get(b"BLOCK", 0) < 2**62
    return True


# The commands that behave differently in Redis 7.0. That version has fewer reply fields and different help texts. It
# also has different rules for a group's lag, for XSETID and for creating consumers.
CHANGED = [
    "xinfo|stream",
    "xinfo|groups",
    "xinfo|consumers",
    "xinfo|help",
    "xgroup|help",
    "xgroup|createconsumer",
    "xsetid",
]
IN_FUTURE = ["xadd automatic", "xadd idempotent", "xidmprecord"]

FAMILY = Family(
    COMMANDS,
    create=create,
    type_name=b"stream",
    read=read,
    preceded_by={name: ["xadd", None, FUTURE_ID, b"f", b"v"] for name in IN_FUTURE},
    forms={
        "xadd automatic": "xadd",
        "xadd idempotent": "xcfgset",
        "xtrim with policy": "xdelex",
        **dict.fromkeys(CHANGED, "hexpire"),
    },
    never_spoilt=IN_FUTURE,
    allowed=[
        (["xpending", "xinfo|consumers", "xinfo|stream"], same_but_for_times, "the clock, and there is no radix tree"),
    ],
    is_comparable=is_comparable,
)
