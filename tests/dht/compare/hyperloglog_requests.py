"""Requests on HyperLogLogs for test_redis.py.

A HyperLogLog is stored as a string. Its bytes are therefore compared along with all other strings after each episode
(a sequence of generated requests).
"""

from dht.compare.request_family import Family

# A HyperLogLog switches from the sparse (run-length) encoding to the dense encoding at about 1,700 elements.
SIZES = [0, 1, 5, 5, 60, 400, 1600, 1700, 5000]
STALE_SPARSE_HEADER = b"HYLL\x01" + b"\x00" * 10 + b"\x80"


def elements(m, count):
    return [b"%d" % m.random.randrange(20_000) for _ in range(count)]


def short_runs(m):
    """Returns a sparse HyperLogLog in which nearly every addition splits or joins runs.

    Some results are deliberately invalid, because their runs cover one register too few.
    """
    runs, left = bytearray(), 16384 - m.one(0, 0, 0, 1)
    while left:
        length = min(left, m.one(1, 2, 3, 4, 4, 4))
        runs.append((0x80 | m.one(0, 0, 1) << 2 if m.chance(0.7) else 0) | length - 1)
        left -= length
    return STALE_SPARSE_HEADER + bytes(runs)


def create(m, key):
    if m.chance(0.1):
        return [[b"SET", key, short_runs(m)]]
    return [[b"PFADD", key, *elements(m, m.random.choice(SIZES))]]


def pfadd(m):
    return [m.key(), *m.one([], [m.value()], elements(m, 1), elements(m, 3), elements(m, 100))]


def is_comparable(request, _):
    # Redis reads the subcommand as a C string, and quotes an unknown subcommand in its error without truncating it.
    # PFDEBUG is therefore compared only if its subcommand is a short word of letters.
    return request.name != "pfdebug" or all(word.isalpha() and len(word) < 100 for word in request.words[1:2])


FAMILY = Family(
    {
        "pfadd": pfadd,
        "pfcount": lambda m: m.keys(m.one(1, 4)),
        "pfmerge": lambda m: m.keys(4),
        "pfdebug": lambda m: [m.one(*["ENCODING", "DECODE"] * 3, "TODENSE", "GETREG", "NOSUCH"), m.key()],
        # PFSELFTEST takes seconds in Redis, so it is sent with a surplus argument and only the arity error is compared.
        "pfselftest": lambda m: [m.value()],
    },
    create=create,
    never_spoilt=["pfselftest"],
    is_comparable=is_comparable,
)
