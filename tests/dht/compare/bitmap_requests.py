"""Generates requests for the bitmap commands, for test_redis.py."""

from dht.compare.request_family import Family

# The lengths of the test strings, in bytes. Several are at or next to a multiple of 8, the size of a machine word. The
# last is large enough for the string to be stored as a blob.
LENGTHS = [0, 1, 2, 7, 8, 9, 16, 17, 40, 300, 20_000]
# The offset of the first bit that lies beyond a string of the maximum size.
BITS_MAX = 8 * 16 * 1024 * 1024
SMALLEST = b"%d" % -(2**63)
NEWER_OPERATIONS = [b"DIFF", b"DIFF1", b"ANDOR", b"ONE"]


def create(m, key):
    length = m.random.choice(LENGTHS)
    value = bytearray(m.one(m.random.randbytes(length), b"\x00" * length, b"\xff" * length))
    if value and m.chance(0.6):
        value[m.random.randrange(length)] ^= 1 << m.random.randrange(8)
    return [[b"SET", key, bytes(value)]]


def offset(m):
    if m.chance(0.1):
        return m.one(m.integer(), b"%d" % BITS_MAX, b"%d" % 2**32)
    return b"%d" % m.random.randrange(m.one(20, 100, 400, 200_000))


def index(m):
    bound = m.one(3, 20, 400, 200_000)
    return m.integer() if m.chance(0.1) else b"%d" % m.random.randint(-bound, bound)


def bit(m):
    return m.integer() if m.chance(0.1) else m.one(b"0", b"1")


def bit_range(m):
    return [index(m), index(m), m.one("BIT", "BIT", "BYTE")][: m.one(0, 1, 2, 2, 3, 3, 3)]


def subcommand(m, names):
    name = m.random.choice(names)
    if name == "OVERFLOW":
        return [name, m.one("WRAP", "SAT", "SAT", "FAIL", "FAIL")]
    bits = m.one(1, 8, 63, *[m.random.randint(1, 64)] * 3)
    kind = m.one(b"u64", b"i0", b"i65", b"I8", b"u") if m.chance(0.03) else b"%c%d" % (m.one(*b"iu"), bits)
    position = b"#%d" % m.random.randint(-1, 40) if m.chance(0.3) else offset(m)
    edge = m.one(1, -1) * 2 ** (bits - m.one(0, 1)) + m.random.randint(-1, 1)
    number = m.integer() if m.chance(0.2) else b"%d" % m.one(edge, m.random.randint(-200, 200))
    return [name, kind, position, *([] if name == "GET" else [number])]


def bitfield(*names):
    return lambda m: [m.key(), *(word for _ in range(m.random.randint(0, 5)) for word in subcommand(m, names))]


def is_comparable(request, version):
    words = [word.upper() for word in request.words]
    if request.name == "bitfield":
        # With OVERFLOW SAT, Redis turns values near the smallest 64-bit integer into the field's maximum, so such
        # requests are not compared.
        is_near_smallest = any(word.startswith(SMALLEST[:-2]) for word in words)
        return b"SAT" not in words or not is_near_smallest
    # Redis versions older than 7.4 look up the key first and validate the range afterwards. Requests with a range are
    # therefore compared only with 7.4 or later.
    has_range = len(words) > {"bitcount": 2, "bitpos": 3}.get(request.name, len(words))
    return version >= (7, 4) or not has_range


FAMILY = Family(
    {
        "setbit": lambda m: [m.key(), offset(m), bit(m)],
        "getbit": lambda m: [m.key(), offset(m)],
        "bitcount": lambda m: [m.key(), *bit_range(m)],
        "bitpos": lambda m: [m.key(), bit(m), *bit_range(m)],
        "bitop": lambda m: [m.one("AND", "OR", "XOR", "NOT"), m.key(), *m.keys(m.one(1, 4))],
        "bitop of 8.2": lambda m: [m.random.choice(NEWER_OPERATIONS), m.key(), *m.keys(4)],
        "bitfield": bitfield("GET", "SET", "INCRBY", "INCRBY", "OVERFLOW"),
        "bitfield_ro": bitfield(*["GET"] * 12, "SET", "OVERFLOW"),
    },
    create=create,
    forms={"bitop of 8.2": "delex"},
    is_comparable=is_comparable,
)
