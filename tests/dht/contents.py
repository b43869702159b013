"""Reads the values of a server in a form that can be compared between dht and Redis."""

from support.resp import Error, decoded, encoded

# The command that reads a whole value, by type.
READ = {
    b"string": ["GET"],
    b"list": ["LRANGE", 0, -1],
    b"set": ["SMEMBERS"],
    b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
    b"stream": ["XRANGE", "-", "+"],
}


def ask_all(wire, commands):
    """Pipelines commands and returns their replies."""
    words = [[word if isinstance(word, bytes) else str(word).encode() for word in command] for command in commands]
    wire.send(b"".join(map(encoded, words)))
    return [decoded(wire.reply()) for _ in words]


def ask_each(wire, command, keys, *arguments):
    return ask_all(wire, [[command, key, *arguments] for key in keys])


def read_hashes(wire, keys):
    """Yields each hash with the value and the expiry of its fields.

    Empty hashes are skipped, because a server can still list a hash whose fields have all expired.
    """
    hashes = {key: words for key, words in zip(keys, ask_each(wire, "HGETALL", keys)) if words}
    questions = [["HPEXPIRETIME", key, "FIELDS", len(words) // 2, *words[::2]] for key, words in hashes.items()]
    for (key, words), expiries in zip(hashes.items(), ask_all(wire, questions)):
        expiries = [-1] * len(words) if isinstance(expiries, Error) else expiries
        yield key, dict(zip(words[::2], zip(words[1::2], expiries)))


def read_groups(wire, key):
    """Returns the name, last ID, pending entries and consumers of each group of a stream."""
    for _, name, _, _, _, _, _, last_id, *_ in ask_all(wire, [["XINFO", "GROUPS", key]])[0]:
        pending, consumers = ask_all(wire, [["XPENDING", key, name, "-", "+", 999], ["XINFO", "CONSUMERS", key, name]])
        yield name, last_id, [(entry, owner, count) for entry, owner, _, count in pending], [c[1] for c in consumers]


def comparable(wire, kind, key, value):
    if kind == b"zset":
        return list(zip(value[::2], map(float, value[1::2])))
    if kind == b"stream":
        return value, list(read_groups(wire, key))
    return set(value) if kind == b"set" else value
