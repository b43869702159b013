"""Generates requests on sets for test_redis.py."""

from support.resp import decoded

from dht.compare.data_requests import count, counted, only_key, optional
from dht.compare.request_family import Family

# Sizes around the limits of the packed encodings, and one size at which dht's hash table has many segments.
LARGE_SIZES = [60, 127, 128, 129, 300, 511, 512, 513, 1500]
LARGE_SHARE = 0.25
# `EDGES` has the integers at the limits of each integer width. `TEXTS` includes words that only look like integers.
EDGES = [b"%d" % (sign * 2**bits + step) for bits in (7, 15, 23, 31, 55, 63) for sign in (1, -1) for step in (0, -1)]
TEXTS = [b"a", b"b", b"", b"\x00\xff\r\n", b"01", b"-0", b"+1", b"m" * 64, b"member:1", b"member:99"]
# The result of a command such as SUNIONSTORE inherits the order of its source sets. That order is random if Redis
# stores a source as a hash table. Results are therefore stored only in the keys listed here, so that the order of
# members can still be compared for all other keys.
DESTINATIONS = [b"n", b"{tag}b"]


def integer_member(m):
    return m.random.choice(EDGES) if m.chance(0.1) else b"%d" % m.random.randint(-3, m.one(8, 8, 600))


def member(m):
    if m.chance(0.03):
        return m.one(b"m" * 65, b"l" * 300, b"l" * 9000)
    return m.random.choice(TEXTS) if m.chance(0.3) else integer_member(m)


def key_and_members(m):
    return [m.key(), *(member(m) for _ in range(m.random.randint(1, 5)))]


def create(m, key):
    if m.chance(LARGE_SHARE):
        size, form = m.random.choice(LARGE_SIZES), m.one(b"%d", b"%d", b"member:%d")
        members = [form % number for number in m.random.sample(range(size + size // 4), size)]
    else:
        choose = m.one(integer_member, member)
        members = [choose(m) for _ in range(m.random.randint(1, 12))]
    return [[b"SADD", key, *members]]


def scan(m):
    """Returns SSCAN arguments that either scan the whole set in one call or cause an error."""
    cursor = m.one(b"abc", b"9" * 30) if m.chance(0.05) else b"0"
    wrong = m.one(["COUNT", b"0"], ["COUNT", b"abc"], ["MATCH"], ["TYPE", "set"], ["NOVALUES"])
    pattern = optional(m, "MATCH", m.one(b"*", b"?", b"member:1*", b"[1-3]*", b""))
    return [m.key(), cursor, *pattern, "COUNT", b"100000", *(wrong if m.chance(0.15) else [])]


def pop(m):
    """Returns arguments that remove nothing or everything, because the servers would remove different members."""
    return [m.key(), *m.one([b"0"], [b"100000"], [b"100000"], [b"-1"], [b"abc"], [b"1", b"1"])]


def same_members(theirs, ours):
    return isinstance(theirs, list) and isinstance(ours, list) and sorted(theirs) == sorted(ours)


def same_if_unordered(theirs, ours, asked):
    """Returns whether the replies differ only in an order that Redis does not define.

    The order is undefined if Redis stores the set as a hash table, or may have copied the set from a hash table.
    """
    encoding = decoded(asked.previous)
    if encoding == b"intset" or (encoding == b"listpack" and asked.request.words[1] not in DESTINATIONS):
        return False
    if asked.request.name == "sscan":
        return theirs[0] == ours[0] and same_members(theirs[1], ours[1])
    return same_members(theirs, ours)


def members_of_the_set(theirs, ours, asked):
    """Returns whether our reply is a valid random selection from the set.

    It must be as long as the reference's reply and contain only members of the set. If the requested count is positive,
    no member may be repeated.
    """
    content = set(decoded(asked.previous))
    if not isinstance(theirs, list) or not isinstance(ours, list):
        return type(theirs) is bytes and type(ours) is bytes and ours in content
    is_distinct = asked.request.words[2].startswith(b"-") or len(set(ours)) == len(ours)
    return len(theirs) == len(ours) and is_distinct and set(ours) <= content


def is_comparable(request, version):
    """Returns false for requests that Redis 7.0 answers differently.

    That version has no NOVALUES option, and gives another error for the most negative count of SRANDMEMBER.
    """
    changed = {"sscan": b"NOVALUES", "srandmember": b"%d" % -(2**63)}.get(request.name)
    return version >= (7, 4) or changed not in map(bytes.upper, request.words)


FAMILY = Family(
    {
        "sadd": key_and_members,
        "srem": key_and_members,
        "smismember": key_and_members,
        "sismember": lambda m: [m.key(), member(m)],
        "scard": only_key,
        "smembers": only_key,
        "smove": lambda m: [m.key(), m.key(), member(m)],
        "spop": pop,
        "srandmember": lambda m: [m.key(), *m.one([], [count(m)], [b"%d" % -m.one(1, 2, 10, 200)])],
        "sscan": scan,
        "sintercard": lambda m: [*counted(m, m.keys(3)), *m.some(lambda: ["LIMIT", count(m)])],
        **dict.fromkeys(["sinter", "sunion", "sdiff"], lambda m: m.keys(4)),
        **dict.fromkeys(["sinterstore", "sunionstore", "sdiffstore"], lambda m: [m.one(*DESTINATIONS), *m.keys(4)]),
    },
    create=create,
    type_name=b"set",
    read=lambda key, _: [["smembers", key]],
    preceded_by={
        "srandmember": ["smembers", None],
        **{name: ["object|encoding", None] for name in ("smembers", "sscan")},
    },
    never_spoilt=["sscan", "spop"],
    allowed=[
        (["smembers", "sscan"], same_if_unordered, "a large set has no order"),
        (["sinter", "sunion", "sdiff", "spop"], lambda theirs, ours, _: same_members(theirs, ours), "in no order"),
        (["srandmember"], members_of_the_set, "the members are random"),
    ],
    is_comparable=is_comparable,
)
