"""Generates the arguments of hash commands, list commands, and the string commands that compare values.

Each generator takes a `Maker` of all_requests.py and returns the arguments after the command's name. An argument of type
`str` is a keyword, and is sent with varying case. If a generator's name contains a space, as in "set if", the first
word is the command, and the generator uses options that only newer servers support.
"""

FIELDS = [b"f", b"g", b"n", b"7", b"", b"\x00\xff\r\n", b"field:1", b"field:99"]
# This list is short, so that searches and comparisons often find a match.
COMMON = [b"x", b"hello", b"42", b""]
# The digests of the values in COMMON, one digest in capitals, and malformed digests.
DIGESTS = [b"eaf06c6480b2cd11", b"9555e8555c62dcfd", b"1217cb28c0ef2191", b"2d06800538d394c2"] * 2
DIGESTS += [b"EAF06C6480B2CD11", b"eaf06c6480b2cd1", b"z" * 16, b""]
# Values just below and above the largest expiry time of a field, in milliseconds and in seconds.
FIELD_EXPIRY_EDGES = [b"%d" % edge for edge in (2**46 - 1, 2**46, 2**46 // 1000, 2**46 // 1000 + 1, 2**48)]
# The element counts of large collections. Some are near the limits up to which a collection is stored in packed form,
# and others are so large that dht splits the collection into several chunks.
LARGE_SIZES = [60, 127, 128, 129, 300, 513, 1500]
LARGE_SHARE = 0.15


def field(m):
    if m.chance(0.03):
        return b"long" * 20
    return b"field:%d" % m.random.randrange(150) if m.chance(0.15) else m.random.choice(FIELDS)


def fields(m):
    return [field(m) for _ in range(m.random.randint(1, 4))]


def element(m):
    return m.random.choice(COMMON) if m.chance(0.6) else m.value()


def elements(m):
    return [element(m) for _ in range(m.random.randint(1, 6))]


def field_pairs(m):
    return [word for name in fields(m) for word in (name, element(m))]


def counted(m, words, words_per_item=1):
    """Prefixes `words` with their count, which is sometimes wrong."""
    count = len(words) // words_per_item
    wrong = m.one(b"%d" % (count + 1), b"%d" % (count - 1), m.integer())
    return [wrong if m.chance(0.08) else b"%d" % count, *words]


def named_fields(m):
    return ["FIELDS", *counted(m, fields(m))]


def count(m):
    return m.integer() if m.chance(0.15) else b"%d" % m.one(0, 1, 1, 2, 3, 5, 100, 400)


def index(m):
    return b"%d" % m.random.randint(-400, 400) if m.chance(0.25) else m.position()


def optional(m, *words):
    return list(words) if m.chance(0.6) else []


def side(m):
    return "UP" if m.chance(0.03) else m.one("LEFT", "RIGHT")


def condition(m):
    return [m.one("IFEQ", "IFNE"), element(m)] if m.chance(0.5) else [m.one("IFDEQ", "IFDNE"), m.random.choice(DIGESTS)]


def expire_fields(per_second, is_absolute):
    def arguments(m):
        when = m.moment(per_second) if is_absolute else m.amount(per_second)
        if is_absolute and m.chance(0.1):
            when = m.random.choice(FIELD_EXPIRY_EDGES)
        return [m.key(), when, *(m.some("NX", "XX", "GT", "LT") if m.chance(0.5) else []), *named_fields(m)]

    return arguments


def scan_hash(m, *options):
    """Returns HSCAN arguments that either scan the whole hash in one call or cause an error."""
    cursor = m.one(b"abc", b"9" * 30) if m.chance(0.05) else b"0"
    wrong = m.one(["COUNT", b"0"], ["COUNT", b"abc"], ["MATCH"], ["TYPE", "string"], ["NOSUCH"])
    pattern = optional(m, "MATCH", m.one(b"*", b"?", b"field:1*", b"[f-g]", b""))
    return [m.key(), cursor, *pattern, "COUNT", b"100000", *options, *(wrong if m.chance(0.15) else [])]


def random_fields(m):
    amount = m.one(count(m), b"%d" % -m.one(1, 2, 10, 200))
    return [m.key(), *m.one([], [amount], [amount, "WITHVALUES"])]


def position_options(m):
    return m.some(lambda: ["RANK", m.position()], lambda: ["COUNT", count(m)], lambda: ["MAXLEN", count(m)])


def only_key(m):
    return [m.key()]


def key_and_field(m):
    return [m.key(), field(m)]


def key_and_named_fields(m):
    return [m.key(), *named_fields(m)]


def key_and_elements(m):
    return [m.key(), *elements(m)]


def key_and_count(m):
    return [m.key(), *optional(m, count(m))]


COMPARING_STRINGS = {
    "set if": lambda m: [
        m.key(),
        element(m),
        *m.some("GET", "KEEPTTL", m.time_option),
        # Redis 8.8 detects a conflict with NX or XX only if NX or XX comes before the condition.
        *(m.one(["NX"], ["XX"], condition(m)) if m.chance(0.1) else []),
        *condition(m),
    ],
    "delex": lambda m: [m.key(), *m.one([], condition(m), condition(m), condition(m))],
    "delifeq": lambda m: [m.key(), element(m)],
    "digest": only_key,
    "increx": lambda m: [
        m.key(),
        *m.one([], ["BYINT", m.integer()]),
        *m.some("SATURATE", "ENX", "PERSIST", m.time_option, lambda: [m.one("LBOUND", "UBOUND"), m.integer()]),
    ],
    "msetex": lambda m: [*counted(m, m.pairs(), 2), *m.some("NX", "XX", "KEEPTTL", m.time_option, m.time_option)],
    "lcs": lambda m: [
        m.key(),
        m.key(),
        *m.some("LEN", "IDX", "IDX", "WITHMATCHLEN", lambda: ["IDX", "MINMATCHLEN", m.position()]),
    ],
}

HASHES = {
    "hset": lambda m: [m.key(), *field_pairs(m)],
    "hmset": lambda m: [m.key(), *field_pairs(m)],
    "hsetnx": lambda m: [m.key(), field(m), element(m)],
    "hget": key_and_field,
    "hexists": key_and_field,
    "hstrlen": key_and_field,
    "hmget": lambda m: [m.key(), *fields(m)],
    "hdel": lambda m: [m.key(), *(FIELDS if m.chance(0.2) else fields(m))],
    "hlen": only_key,
    "hkeys": only_key,
    "hvals": only_key,
    "hgetall": only_key,
    "hincrby": lambda m: [m.key(), field(m), m.integer()],
    "hincrbyfloat": lambda m: [m.key(), field(m), m.float()],
    "hrandfield": random_fields,
    "hscan": scan_hash,
    "hscan novalues": lambda m: scan_hash(m, "NOVALUES"),
    "hexpire": expire_fields(1, is_absolute=False),
    "hpexpire": expire_fields(1000, is_absolute=False),
    "hexpireat": expire_fields(1, is_absolute=True),
    "hpexpireat": expire_fields(1000, is_absolute=True),
    "httl": key_and_named_fields,
    "hpttl": key_and_named_fields,
    "hexpiretime": key_and_named_fields,
    "hpexpiretime": key_and_named_fields,
    "hpersist": key_and_named_fields,
    "hgetdel": key_and_named_fields,
    "hgetex": lambda m: [m.key(), *m.some("PERSIST", m.time_option, m.time_option), *named_fields(m)],
    "hsetex": lambda m: [
        m.key(),
        *m.some("FNX", "FXX", "KEEPTTL", m.time_option, m.time_option),
        "FIELDS",
        *counted(m, field_pairs(m), 2),
    ],
}

LISTS = {
    "lpush": key_and_elements,
    "rpush": key_and_elements,
    "lpushx": key_and_elements,
    "rpushx": key_and_elements,
    "lpop": key_and_count,
    "rpop": key_and_count,
    "llen": only_key,
    "lindex": lambda m: [m.key(), index(m)],
    "lset": lambda m: [m.key(), index(m), element(m)],
    "lrange": lambda m: [m.key(), index(m), index(m)],
    "ltrim": lambda m: [m.key(), index(m), index(m)],
    "lrem": lambda m: [m.key(), index(m), element(m)],
    "linsert": lambda m: [m.key(), m.one(*["BEFORE", "AFTER"] * 8, "BESIDE"), element(m), element(m)],
    "lpos": lambda m: [m.key(), element(m), *position_options(m)],
    "lmove": lambda m: [m.key(), m.key(), side(m), side(m)],
    "rpoplpush": lambda m: [m.key(), m.key()],
    "lmpop": lambda m: [*counted(m, m.keys()), side(m), *m.some(lambda: ["COUNT", count(m)])],
}


def initial_string(m, key):
    return [b"SET", key, element(m)]


def initial_hash(m, key):
    names = m.random.sample(FIELDS, m.random.randint(1, len(FIELDS)))
    pairs = [(name, element(m)) for name in names]
    if m.chance(LARGE_SHARE):
        pairs += [(b"field:%d" % number, b"%d" % number) for number in range(m.random.choice(LARGE_SIZES))]
    return [b"HSET", key, *(word for pair in pairs for word in pair)]


def initial_list(m, key):
    if not m.chance(LARGE_SHARE):
        return [b"RPUSH", key, *elements(m)]
    padding = b"." * m.one(0, 0, 100)
    numbers = range(m.random.choice(LARGE_SIZES))
    return [b"RPUSH", key, *(m.random.choice(COMMON) if m.chance(0.1) else b"%d%b" % (n, padding) for n in numbers)]


def initial_field_expiry(m, key):
    names = fields(m)
    return [b"HPEXPIREAT", key, b"%d" % m.random.randrange(10**13, 2 * 10**13), b"FIELDS", b"%d" % len(names), *names]
