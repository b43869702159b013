"""Generates requests on sorted sets for test_redis.py."""

import itertools
import math
import struct

from support.resp import decoded

from dht.compare.data_requests import LARGE_SIZES, count, counted, index
from dht.compare.request_family import Family

MEMBERS = [b"a", b"b", b"c", b"d", b"aa", b"7", b"42", b"", b"\xff\x00\r\n", b"m" * 40, b"m" * 41, b"long" * 20]
SCORES = [b"0", b"1", b"1", b"2", b"3", b"-1", b"1.5", b"-2.25", b"0.1", b"232", b"inf", b"-inf", b"+inf"]
RARE_SCORES = [b"-0", b"1e19", b"1e23", b"5e-324", b"1.7976931348623157e308", b"0x1.8p1", b".5", b"1.", b"Infinity"]
RARE_SCORES += [b"4611686018427387905", b"12345.6789012", b"1e-7", b"1e309", b"1e-400", b"-nan", b"1\x002", b"\t1"]
LARGE_SHARE = 0.3
# The result of a lexicographical range is defined only if all scores are equal. In practice, Redis's result is also
# deterministic for a set that is stored as a listpack. `EQUAL_SCORES` meets the first condition, and `LISTPACK` the
# second. Only `create` adds members to these keys, so the conditions keep holding.
EQUAL_SCORES, LISTPACK = b"equal scores", b"listpack"


def numbered(number):
    """Returns the member with this number. Every tenth member is long."""
    return b"member:%d" % number + (b"." * 60 if number % 10 == 0 else b"")


def member(m):
    return numbered(m.random.randrange(150)) if m.chance(0.25) else m.random.choice(MEMBERS)


def members(m):
    return [member(m) for _ in range(m.random.randint(1, 4))]


def valid_score(m):
    if m.chance(0.1):
        (number,) = struct.unpack("d", m.random.randbytes(8))
        scaled = m.random.uniform(-1, 1) * 10.0 ** m.random.randint(-9, 22)
        return repr(m.one(scaled, scaled if math.isnan(number) else number)).encode()
    return b"%d" % m.random.randint(-20, 200) if m.chance(0.3) else m.random.choice(SCORES)


def score(m):
    return m.one(m.float(), m.random.choice(RARE_SCORES)) if m.chance(0.15) else valid_score(m)


def by_rank(m):
    return [m.one(b"0", index(m)), m.one(b"-1", index(m))]


def by_score(m):
    return [m.one(b"", b"", b"(") + (end if m.chance(0.3) else score(m)) for end in (b"-inf", b"+inf")]


def by_member(m):
    def limit(end):
        if m.chance(0.08):
            return m.one(b"-", b"+", b"", b"a", b"+a", b"-\x00a")
        return end if m.chance(0.3) else m.one(b"[", b"(") + member(m)

    return [limit(b"-"), limit(b"+")]


def limit(m):
    return ["LIMIT", m.one(b"0", b"1", b"%d" % m.random.randint(0, 200), count(m)), m.one(b"-1", count(m), count(m))]


def range_options(m):
    return m.some("WITHSCORES", lambda: limit(m), lambda: limit(m)) + (
        m.some("REV", "BYSCORE") if m.chance(0.1) else []
    )


def lexical_key(m):
    return m.one(EQUAL_SCORES, EQUAL_SCORES, LISTPACK, m.key())


def key_and_range(m):
    ends, by = m.one((by_rank(m), []), (by_score(m), ["BYSCORE"]), (by_member(m), ["BYLEX"]))
    key = lexical_key(m) if "BYLEX" in by or m.chance(0.2) else m.key()
    options = range_options(m) if m.chance(0.6) else []
    if m.chance(0.4):
        return [key, *(ends[::-1] if by else ends), *by, "REV", *options]
    return [key, *ends, *options, *by]


def operands(m):
    return counted(m, m.keys(4))


def weighted_operands(m):
    keys = m.keys(4)

    def weights():
        return ["WEIGHTS", *(score(m) for _ in keys)]

    def aggregate():
        return ["AGGREGATE", m.one("SUM", "MIN", "MAX", "MIN", "MAX", "NOSUCH")]

    return [*counted(m, keys), *m.some(weights, aggregate)]


def with_scores(m):
    return ["WITHSCORES"] if m.chance(0.7) else []


def zadd(m):
    options = m.some("NX", "XX", "GT", "LT", "CH", "CH", "INCR")
    names = [member(m)] if "INCR" in options and m.chance(0.9) else members(m)
    return [m.key(), *options, *(word for name in names for word in (score(m), name))]


def zrank(m):
    return [m.key(), member(m)]


def zpop(m):
    return [m.key(), *m.one([], [count(m)])]


def zrandmember(m):
    amount = m.one(b"0", b"1", b"2", b"-1", b"-5", b"40", b"-300", b"5000", b"x", b"9223372036854775807")
    return [m.key(), *m.one([], [amount], [amount, "WITHSCORES"])]


def zscan(m):
    """Returns ZSCAN arguments that scan the whole set in one call, because cursors differ between servers."""
    match = ["MATCH", m.one(b"*", b"a*", b"member:1?", b"?")]
    return [m.key(), m.one(*[b"0"] * 9, b"x"), "COUNT", b"100000", *m.one([], match, match, ["COUNT", b"0"], ["MATCH"])]


COMMANDS = {
    "zadd": zadd,
    "zcard": lambda m: [m.key()],
    "zcount": lambda m: [m.key(), *by_score(m)],
    "zdiff": lambda m: [*operands(m), *with_scores(m)],
    "zdiffstore": lambda m: [m.key(), *operands(m)],
    "zincrby": lambda m: [m.key(), "NX" if m.chance(0.03) else score(m), member(m)],
    "zinter": lambda m: [*weighted_operands(m), *with_scores(m)],
    "zintercard": lambda m: [*operands(m), *m.some(lambda: ["LIMIT", count(m)])],
    "zinterstore": lambda m: [m.key(), *weighted_operands(m)],
    "zlexcount": lambda m: [lexical_key(m), *by_member(m)],
    "zmpop": lambda m: [*operands(m), m.one("MIN", "MAX"), *m.some(lambda: ["COUNT", count(m)])],
    "zmscore": lambda m: [m.key(), *members(m)],
    "zpopmax": zpop,
    "zpopmin": zpop,
    "zrandmember": zrandmember,
    "zrange": key_and_range,
    "zrangebylex": lambda m: [lexical_key(m), *by_member(m), *range_options(m)],
    "zrangebyscore": lambda m: [m.key(), *by_score(m), *range_options(m)],
    "zrangestore": lambda m: [m.key(), *key_and_range(m)],
    "zrank": zrank,
    "zrank withscore": lambda m: [*zrank(m), "WITHSCORE"],
    "zrem": lambda m: [m.key(), *members(m)],
    "zremrangebylex": lambda m: [lexical_key(m), *by_member(m)],
    "zremrangebyrank": lambda m: [m.key(), *by_rank(m)],
    "zremrangebyscore": lambda m: [m.key(), *by_score(m)],
    "zrevrange": lambda m: [m.key(), *by_rank(m), *m.one(with_scores(m), range_options(m))],
    "zrevrangebylex": lambda m: [lexical_key(m), *by_member(m)[::-1], *range_options(m)],
    "zrevrangebyscore": lambda m: [m.key(), *by_score(m)[::-1], *range_options(m)],
    "zrevrank": zrank,
    "zrevrank withscore": lambda m: [*zrank(m), "WITHSCORE"],
    "zscan": zscan,
    "zscore": lambda m: [m.key(), member(m)],
    "zunion": lambda m: [*weighted_operands(m), *with_scores(m)],
    "zunionstore": lambda m: [m.key(), *weighted_operands(m)],
}


def create(m, key):
    def zadd_request(key, names, choose_score):
        return [b"ZADD", key, *(word for name in names for word in (choose_score(), name))]

    def some_members():
        large = range(m.random.choice(LARGE_SIZES)) if m.chance(LARGE_SHARE) else []
        return [*m.random.sample(MEMBERS, m.random.randint(1, len(MEMBERS))), *map(numbered, large)]

    if m.chance(0.1):
        return [[b"SADD", key, *m.one(some_members(), [b"7", b"42", b"-5"])]]
    created = [zadd_request(key, some_members(), lambda: valid_score(m))]
    if m.chance(0.4):
        created.append(zadd_request(EQUAL_SCORES, some_members(), lambda: b"5"))
        created.append(zadd_request(LISTPACK, m.random.sample(MEMBERS[:-1], 6), lambda: valid_score(m)))
    return created


def is_comparable(request, version):
    name = request.name.split(" ")[0]
    if name not in COMMANDS:
        return True
    if name in ("zrank", "zrevrank") and version < (7, 2):
        return len(request.words) <= 3
    key, *rest = request.words[2 if name == "zrangestore" else 1 :] or [b""]
    rest = [word.upper() for word in rest]
    if (name.endswith(("lex", "lexcount")) or b"BYLEX" in rest) and key not in (EQUAL_SCORES, LISTPACK):
        return not any(word.startswith((b"[", b"(")) for word in rest[:2]) and b"LIMIT" not in rest
    # In Redis 7.4, a negative offset selects nothing from a listpack, but counts from the other end of a skip list.
    offsets = [offset for word, offset in itertools.pairwise(rest) if word == b"LIMIT"]
    return "range" not in name or key == LISTPACK or not any(offset.startswith(b"-") for offset in offsets)


def is_same_score(theirs, ours, is_exact):
    """Returns whether two scores are equal apart from their formatting.

    Redis keeps the sign of a negative zero in a skip list, but not in a listpack. Redis also prints scores with 17
    digits in scans, and in all replies before version 7.2. Scores are therefore compared as numbers unless `is_exact`
    is set.
    """
    return {theirs, ours} == {b"0", b"-0"} or (not is_exact and float(theirs) == float(ours))


def same_scores(theirs, ours, asked):
    if isinstance(theirs, list) and isinstance(ours, list):
        pairs = zip(theirs, ours, strict=True)
        return all(one == other or same_scores(one, other, asked) for one, other in pairs)
    return type(theirs) is type(ours) is bytes and is_same_score(theirs, ours, asked.version >= (7, 2))


def as_pairs(elements):
    is_nested = elements and isinstance(elements[0], list)
    return [tuple(pair) for pair in elements] if is_nested else list(zip(elements[::2], elements[1::2], strict=True))


def same_page(theirs, ours, asked):
    if not isinstance(theirs, list) or not isinstance(ours, list) or theirs[0] != ours[0]:
        return False
    if decoded(asked.previous) == b"listpack":
        return same_scores(theirs, ours, asked)
    pairs = zip(sorted(as_pairs(theirs[1])), sorted(as_pairs(ours[1])), strict=True)
    return all(one[0] == other[0] and is_same_score(one[1], other[1], False) for one, other in pairs)


def elements_of_the_set(theirs, ours, asked):
    """Returns whether our reply is a valid random selection from the sorted set.

    It must have the same shape as the reference's reply and contain only elements of the set. If the requested count is
    positive, no element may be repeated.
    """
    content, words = dict(as_pairs(decoded(asked.previous))), asked.request.words
    if not isinstance(theirs, list) or not isinstance(ours, list):
        return type(theirs) is type(ours) is bytes and ours in content
    pairs = as_pairs(ours) if len(words) == 4 else [(name, content.get(name)) for name in ours]
    is_distinct = words[2].startswith(b"-") or len(set(pairs)) == len(pairs)
    has_same_shape = [type(each) for each in theirs] == [type(each) for each in ours]
    return has_same_shape and is_distinct and all(float(content.get(name)) == float(score) for name, score in pairs)


WITH_SCORES = [
    "zadd",
    "zdiff",
    "zincrby",
    "zinter",
    "zmpop",
    "zmscore",
    "zpopmax",
    "zpopmin",
    "zrange",
    "zrangebyscore",
]
WITH_SCORES += ["zrank withscore", "zrevrange", "zrevrangebyscore", "zrevrank withscore", "zscore", "zunion"]
WHOLE_SET = ["zrange", None, b"0", b"-1", b"WITHSCORES"]

FAMILY = Family(
    COMMANDS,
    create=create,
    type_name=b"zset",
    read=lambda key, _: [["zrange", key, *WHOLE_SET[2:]]],
    preceded_by={"zrandmember": WHOLE_SET, "zscan": ["object|encoding", None]},
    forms={"zrank withscore": "waitaof", "zrevrank withscore": "waitaof"},
    never_spoilt=["zscan"],
    allowed=[
        (WITH_SCORES, same_scores, "a negative zero is stored as zero, and Redis 7.0 prints more digits"),
        (["zscan"], same_page, "a large sorted set is scanned in no order, and Redis prints more digits"),
        (["zrandmember"], elements_of_the_set, "the members are random"),
    ],
    is_comparable=is_comparable,
)
