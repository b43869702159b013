"""Requests of EVAL, EVALSHA and SCRIPT for test_redis.py. The scripts call generated data commands."""

import hashlib

from dht.compare.request_family import Family

# The commands that scripts call. Their replies depend neither on the clock nor on the order of a hash table.
CALLED = """
    get mget mset msetnx getset getdel strlen incr decrby del exists type rename renamenx persist
    hset hget hmget hdel hlen hincrby lpush rpush lpop rpop llen lrange ltrim lmove rpoplpush lmpop
    sadd srem scard sismember smove zcard zrem zcount xlen
""".split()  # noqa: SIM905
CALL = b"return redis.call(unpack(ARGV))"
CALLING = [
    CALL,
    b"return redis.pcall(unpack(ARGV))",
    b"redis.setresp(3) return redis.call(unpack(ARGV))",
    b"local reply = redis.pcall(unpack(ARGV)) return {type(reply), reply, #KEYS}",
    b"return {pcall(redis.call, unpack(ARGV))}",
    # The first write is kept, whether or not the second command fails or uses an undeclared key.
    b"redis.call('append', KEYS[1] or 'n', 'x') return redis.call(unpack(ARGV))",
    b"#!lua\n" + CALL,
    b"#!lua flags=no-writes\n" + CALL,
]
OTHERS = [
    b"return {KEYS, ARGV}",
    b"return {1, 2.9, 'three', true, false, nil, 7}",
    b"return {{double=1.5}, {map={a=1}}, {set={a=true}}, {big_number='123'}, {ok='fine'}, {err='BAD thing'}}",
    b"return redis.error_reply('no code')",
    b"return redis.call('blpop', 'missing', 0)",
    b"return {redis.call('wait', 1, 0), redis.call('ping')}",
    b"return redis.call('multi')",
    b"return redis.call()",
    b"error('boom')",
    b"undeclared = 1",
    b"return (",
    b"#!lua flags=nosuch\nreturn 1",
]
CALL_SHA = hashlib.sha1(CALL).hexdigest().encode()
SHAS = [CALL_SHA] * 6 + [CALL_SHA.upper(), b"f" * 40, b"short"]


def keys_and_call(m):
    """Returns the number of keys, the declared keys, and the words of a command for the script to call.

    The declared keys are either the command's first key, no keys at all, or random keys.
    """
    words = m.request_words(m.random.choice(CALLED))
    keys = m.one(words[1:2], words[1:2], [], m.keys())
    return [m.integer() if m.chance(0.04) else b"%d" % len(keys), *keys, *words]


def evaluate(m):
    return [m.random.choice(OTHERS if m.chance(0.2) else CALLING), *keys_and_call(m)]


def evaluate_sha(m):
    return [m.random.choice(SHAS), *keys_and_call(m)]


COMMANDS = {
    "eval": evaluate,
    "eval_ro": evaluate,
    "evalsha": evaluate_sha,
    "evalsha_ro": evaluate_sha,
    "script": lambda m: [],
    "script|exists": lambda m: m.random.sample(SHAS, 3),
    "script|flush": lambda m: m.some("SYNC", "ASYNC", "NOSUCH"),
    "script|help": lambda m: [],
    "script|kill": lambda m: [],
    "script|load": lambda m: [m.random.choice(CALLING + OTHERS)],
}


FAMILY = Family(
    COMMANDS,
    # The script cache survives from one episode (a sequence of requests) to the next. Episodes alternate between two
    # dht processes, so Redis may have cached a script that the current dht lacks. Always load the script first.
    preceded_by={name: ["script|load", CALL] for name in ("evalsha", "evalsha_ro", "script|exists")},
    # Compare only with servers that have WAITAOF. That excludes Redis 7.0, whose error messages are different.
    forms=dict.fromkeys(COMMANDS, "waitaof"),
)
