"""Compares commands on large values with Redis 7.4. Such values are built and changed by other code than small ones."""

import random

import pytest
from support.resp import Wire

ROUNDS = 3
# MEMBERS, NUMBERS and SCORED stand for several hundred words, and TEXT for a long string.
SCENARIOS = [
    "SADD x MEMBERS; SADD y MEMBERS; SUNIONSTORE z x y; SORT z ALPHA; SDIFFSTORE z x y; SORT z ALPHA; SREM z MEMBERS",
    "SADD x NUMBERS; SADD y NUMBERS 7 7; SMEMBERS x; SDIFF x y; SUNIONSTORE z x y; OBJECT ENCODING z; SORT z",
    "ZADD x SCORED; ZADD y SCORED 1 a 2 a; ZUNIONSTORE z 2 x y; ZADD z CH SCORED; ZRANGE z 0 -1 WITHSCORES",
    "ZADD x SCORED; ZRANGESTORE y x 5 200 REV; ZINTERSTORE z 2 x y; ZREM z MEMBERS; ZRANGE z 0 -1 WITHSCORES",
    "RPUSH x MEMBERS a MEMBERS a NUMBERS a; LSET x 9 TEXT; LSET x 400 7; LINSERT x AFTER a b; LREM x -2 a; LRANGE x 0 -1",
    "APPEND x TEXT; APPEND x a; SETRANGE x 15000 b; APPEND x TEXT; COPY x y; SETRANGE x 40000 c; SETBIT y 9 0; MGET x y",
    "SETRANGE x 20000 TEXT; SETRANGE y 21000 TEXT; BITOP AND z x y; GET z; BITOP XOR z z y x; GET z; BITOP OR z w x; GET z",
    "PFADD x MEMBERS; PFADD y NUMBERS; PFDEBUG TODENSE x; PFCOUNT x y; PFMERGE z x; PFMERGE z y; PFCOUNT z; GET z",
]


def expand(word, generator):
    numbers = generator.sample(range(1000), generator.randrange(250, 450))
    members = [f"m{number}" * (1 if number % 9 else 70) for number in numbers]
    return {
        "MEMBERS": members,
        "NUMBERS": [str(number) for number in numbers],
        "SCORED": [part for member in members for part in (str(generator.randrange(50) / 4), member)],
        "TEXT": ["".join(members)],
    }.get(word, [word])


def play(address, scenario, number):
    generator = random.Random(number)
    with Wire(address) as wire:
        for step in ["FLUSHALL", *scenario.split(";")]:
            yield step, wire.ask(*(part for word in step.split() for part in expand(word, generator)))


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_large_values_get_the_same_replies(compare, scenario):
    compare(play, scenario, ROUNDS)
