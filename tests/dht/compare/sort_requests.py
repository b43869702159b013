"""Requests of SORT and SORT_RO for test_redis.py."""

import itertools

from dht.compare.request_family import Family

# Only this file's requests write these keys, so the keys' types are known.
LIST, SET, SORTED_SET = b"sort:list", b"sort:set", b"sort:zset"
NUMBERS = [b"1.5", b"-2", b"1e2", b"0x10", b" 3", b"", b"-0", b"inf", b"+4", b"007"]
NOT_NUMBERS = [b"apple", b"Zebra", b"\xff", b"3 ", b"nan", b"1e999"]
PATTERNS = [b"w_*", b"w_*", b"h_*->f", b"h_*->text", b"h_*->", b"w_*->f", b"h_*", b"*", b"none_*", b"nosort", b"#"]


def elements(m):
    count = m.one(1, 5, 12, 12, 200)
    chosen = [b"%d" % m.random.randrange(m.one(8, 2 * count)) for _ in range(count)]
    return chosen + m.random.sample(NUMBERS, m.one(0, 3)) + m.random.sample(NOT_NUMBERS, m.one(0, 0, 0, 1))


def create(m, key):
    def add(kind, key):
        if kind == SORTED_SET:
            return [b"ZADD", key, *(word for name in elements(m) for word in (b"%d" % m.random.randrange(9), name))]
        return [b"RPUSH" if kind == LIST else b"SADD", key, *elements(m)]

    kind = m.one(LIST, SET, SORTED_SET)
    weights = [(b"w_%d" % m.random.randrange(8), m.one(b"1", b"2", m.random.choice(NUMBERS))) for _ in range(3)]
    fields = [b"f", b"%d" % m.random.randint(-3, 3), b"text", m.random.choice(NOT_NUMBERS)]
    return [
        add(kind, key),
        add(kind, kind),
        [b"MSET", *(word for pair in weights for word in pair)],
        [b"HSET", b"h_%d" % m.random.randrange(8), *fields],
    ]


def sort(store_share):
    def words(m):
        def bound():
            return m.integer() if m.chance(0.15) else b"%d" % m.random.randint(-1, 12)

        groups = [["ASC"], ["DESC"], ["ALPHA"], ["LIMIT", bound(), bound()]]
        groups += [[name, m.random.choice(PATTERNS)] for name in ("BY", "BY", "GET", "GET")]
        chosen = [group for group in groups if m.chance(0.3)] + [["STORE", m.key()]] * m.chance(store_share)
        m.random.shuffle(chosen)
        return [m.one(m.key(), m.key(), LIST, LIST, SET, SORTED_SET), *(word for group in chosen for word in group)]

    return words


def is_comparable(request, version):
    """Returns false if the order of the result may be undefined."""
    if request.name not in ("sort", "sort_ro") or len(request.words) < 2:
        return True
    key, words = request.words[1], [word.upper() for word in request.words[2:]]
    patterns = [pattern for word, pattern in itertools.pairwise(words) if word == b"BY"]
    if version < (7, 2) and any(len(word) > 18 for word in words):
        # A LIMIT argument near 2**63, which has 19 digits, causes an integer overflow in Redis 7.0.
        return False
    if any(b"*" not in pattern for pattern in patterns):
        return key in (LIST, SORTED_SET) or (key == SET and b"STORE" in words[:-1])
    if b"ALPHA" not in words:
        return True
    if patterns:
        # Elements with equal weights keep their order only if the key is a list and the request has no LIMIT. The
        # pattern `*` is excluded, because it can select values that contain NUL bytes.
        return key == LIST and b"LIMIT" not in words and b"*" not in patterns
    # Without STORE, Redis compares strings only up to the first NUL byte. Only the elements of these three keys are
    # known to contain no NUL bytes.
    return key in (LIST, SET, SORTED_SET) or b"STORE" in words[:-1]


# After Redis has parsed a number that is out of range, SORT fails until another command resets `errno`. This request
# resets `errno`, so it is sent before every SORT.
RESET_ERRNO = ["georadius_ro", b"missing", b"0", b"0", b"0", b"m"]

FAMILY = Family(
    {"sort": sort(0.3), "sort_ro": sort(0.03)},
    create=create,
    preceded_by={"sort": RESET_ERRNO, "sort_ro": RESET_ERRNO},
    is_comparable=is_comparable,
)
