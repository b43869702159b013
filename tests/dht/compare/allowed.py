"""Where a dht may answer other bytes than redis-server: for which command, how far, and why.

Whatever is not in this table must be equal byte for byte. A judge sees both replies decoded and is asked only
when they differ; it says yes or no. `Asked` is what was asked, and a way to ask redis-server once more. It also has the
reference's version, and its reply to the previous request, which `PRECEDED_BY` of all_requests.py chooses.
"""

import re
from collections import namedtuple

from support.resp import Error, Wire, decoded
from dht.compare.all_requests import COMMANDS, MORE_FAMILIES, NAMES

Asked = namedtuple("Asked", "request relative redis previous version")
Allowed = namedtuple("Allowed", "names judge reason")

SECONDS_APART_MAX = 2
BEYOND_SECONDS = 16_000_000_000_000
MILLISECONDS_APART_MAX = 1000 * SECONDS_APART_MAX
CLIENT_NAME_MAX = 1024
# The commands whose number of keys is word 1, and those for which it is word 2.
KEY_COUNT_AT = [
    re.compile(rb"[lz]mpop|[sz]intercard|z(union|inter|diff)|msetex"),
    re.compile(rb"eval.*|fcall.*|b[lz]mpop|z(union|inter|diff)store"),
]
PARAMETERS_AFTER_7_0 = {b"set-max-listpack-entries", b"set-max-listpack-value"}
PARAMETERS_OF_DHT_ONLY = {b"script-memory-limit", b"script-time-limit"}
CLIENT_FIELDS_LEAST = {"id", "addr", "name", "age", "idle", "flags", "db", "cmd", "user", "resp"}
INFO_SECTIONS = {"server", "clients", "memory", "persistence", "stats", "cpu", "cluster", "keyspace"}
# Parameters whose values are the server's own; every other one that both know must be equal.
OWN_PARAMETERS = {b"port", b"bind", b"dir", b"maxclients", b"pidfile", b"logfile", b"appendonly", b"loglevel"}
OWN_PARAMETERS |= {b"maxmemory-clients", b"cluster-enabled", b"cluster-require-full-coverage"}
OWN_PARAMETERS |= {b"stop-writes-on-bgsave-error"}


def both_integers(theirs, ours, _):
    return type(theirs) is int and type(ours) is int and ours >= 0


def same_members(theirs, ours, _):
    return isinstance(theirs, list) and isinstance(ours, list) and sorted(theirs) == sorted(ours)


def near(most):
    def judge(theirs, ours, _):
        return (
            type(theirs) is int and type(ours) is int and min(theirs, ours) > 0 and abs(theirs - ours) <= most
        )

    return judge


def near_or_beyond(most):
    """Near, or both later than this table counts: to the microsecond in 64 bits, the year 586,000."""

    def judge(theirs, ours, asked):
        beyond = type(theirs) is int and type(ours) is int and theirs > ours > BEYOND_SECONDS * most // SECONDS_APART_MAX
        return beyond or near(most)(theirs, ours, asked)

    return judge


def both_errors(theirs, ours, _):
    return isinstance(theirs, Error) and isinstance(ours, Error)


def syntax_first(theirs, ours, asked):
    return both_errors(theirs, ours, asked) and (ours == b"ERR syntax error" or ours.startswith(b"ERR ENX flag"))


def password_first(theirs, ours, asked):
    return both_errors(theirs, ours, asked) and theirs.startswith(b"ERR Syntax error") and ours.startswith(b"WRONGPASS")


def same_text(theirs, ours, asked):
    return both_errors(theirs, ours, asked) and theirs.decode(errors="replace") == ours.decode()


def cut_short(theirs, ours, asked):
    return both_errors(theirs, ours, asked) and len(ours) > 128 and bytes(theirs).startswith(bytes(ours))


def near_if_relative(most):
    def judge(theirs, ours, asked):
        is_beyond = type(ours) is int and ours > BEYOND_SECONDS * most // SECONDS_APART_MAX
        return (asked.relative or is_beyond) and near_or_beyond(most)(theirs, ours, asked)

    return judge


def each_near(judge):
    """Applies a judge to the differing elements of two arrays."""

    def judge_all(theirs, ours, asked):
        return both_lists(theirs, ours) and len(theirs) == len(ours) and all(
            one == other or judge(one, other, asked) for one, other in zip(theirs, ours)
        )

    return judge_all


def both_lists(theirs, ours):
    return isinstance(theirs, list) and isinstance(ours, list)


def as_pairs(value):
    """Returns the pairs of a map, of an array of pairs, or of a flat array."""
    is_flat = value and not isinstance(value[0], (tuple, list))
    return list(zip(value[::2], value[1::2])) if is_flat else [tuple(pair) for pair in value]


def same_in_any_order(theirs, ours, asked):
    """A listpack has the order of insertion, which applications come to rely on. Other encodings have no order."""
    if not both_lists(theirs, ours) or decoded(asked.previous) in (b"listpack", b"ziplist"):
        return False
    if asked.request.name.startswith("hscan"):
        if theirs[0] != ours[0]:
            return False
        theirs, ours = theirs[1], ours[1]
    if asked.request.name in ("hgetall", "hscan"):
        return len(theirs) == len(ours) and type(theirs[0]) is type(ours[0]) and sorted(as_pairs(theirs)) == sorted(as_pairs(ours))
    return sorted(theirs) == sorted(ours)


def fields_of_the_hash(theirs, ours, asked):
    """The reply has the same shape, its fields and values are in the hash, and a positive count repeats none."""
    content, words = dict(as_pairs(decoded(asked.previous))), asked.request.words
    if not both_lists(theirs, ours):
        return type(theirs) is bytes and type(ours) is bytes and ours in content
    if [type(each) for each in theirs] != [type(each) for each in ours]:
        return False
    pairs = as_pairs(ours) if len(words) == 4 else [(field, content.get(field, False)) for field in ours]
    is_distinct = words[2].startswith(b"-") or len(set(pairs)) == len(pairs)
    return is_distinct and all(content.get(field) == value for field, value in pairs)


def encodings_of_one_type(theirs, ours, _):
    types = [{b"listpack", b"listpackex", b"hashtable"}, {b"listpack", b"quicklist"}, {b"int", b"embstr", b"raw"}]
    types += [{b"intset", b"listpack", b"hashtable"}, {b"listpack", b"skiplist"}]
    return any({theirs, ours} <= encodings for encodings in types)


def a_key_that_is_there(theirs, ours, asked):
    return type(theirs) is bytes and type(ours) is bytes and ours in decoded(asked.previous)


def without_the_expired(theirs, ours, asked):
    return theirs > ours == len(decoded(asked.previous))


def both_texts(theirs, ours, _):
    return type(theirs) is bytes and type(ours) is bytes


def memory_fields(theirs, ours, _):
    return both_lists(theirs, ours) and {b"total.allocated", b"keys.count", b"dataset.bytes"} <= set(dict(as_pairs(ours)))


def same_role(theirs, ours, _):
    return both_lists(theirs, ours) and theirs[::2] == ours[::2]


def too_large_for_redis(theirs, ours, _):
    return isinstance(theirs, Error) and b"transient memory for LCS" in theirs and not isinstance(ours, Error)


def same_first_sentence(theirs, ours, _):
    return type(theirs) is type(ours) and theirs.split(b".")[0] == ours.split(b".")[0]


def lines_of_help(theirs, ours, _):
    return both_lists(theirs, ours) and theirs[0].split()[0] == ours[0].split()[0] and all(type(line) is bytes for line in ours)


def same_databases(theirs, ours, asked):
    """As many keys, and as many that end, in each; the mean time that they have left is an estimate."""
    if isinstance(ours, Error):
        return False
    with Wire(asked.redis.socket.getpeername()) as redis:
        for number in range(16):
            redis.ask("SELECT", number)
            redis.ask("SCAN", "0", "COUNT", "1000")  # removes what it finds expired
        theirs = decoded(redis.ask("INFO", "keyspace"))
    theirs, ours = (re.findall(rb"^(db\d+:keys=\d+,expires=\d+),avg_ttl=\d+", text, re.M) for text in (theirs, ours))
    return theirs == ours


def near_in_time(theirs, ours, _):
    if not isinstance(theirs, list) or not isinstance(ours, list) or len(ours) != 2:
        return False
    return (
        ours[1].isdigit()
        and int(ours[1]) < 1_000_000
        and abs(int(theirs[0]) - int(ours[0])) <= SECONDS_APART_MAX
    )


def same_hello(theirs, ours, _):
    """The same fields in the same order; all values but those of one's own equal."""
    if not isinstance(theirs, list) or not isinstance(ours, list):
        return False
    theirs, ours = (
        value if value and isinstance(value[0], tuple) else list(zip(value[::2], value[1::2]))
        for value in (theirs, ours)
    )
    own = (b"version", b"id")
    return [pair if pair[0] not in own else pair[0] for pair in theirs] == [
        pair if pair[0] not in own else pair[0] for pair in ours
    ]


def client_lines(theirs, ours, _):
    if (
        not isinstance(theirs, bytes)
        or not isinstance(ours, bytes)
        or isinstance(theirs, Error)
        or isinstance(ours, Error)
    ):
        return False
    lines = [{word.partition("=")[0] for word in line.split(" ")} for line in ours.decode().splitlines()]
    return bool(lines) and all(CLIENT_FIELDS_LEAST <= names for names in lines)


def an_unknown_then_ok(theirs, ours, _):
    is_unknown = isinstance(theirs, Error) and theirs.startswith(b"ERR unknown subcommand")
    return is_unknown and (ours == b"OK" or isinstance(ours, Error))


def info_sections(theirs, ours, asked):
    if (
        not isinstance(theirs, bytes)
        or not isinstance(ours, bytes)
        or isinstance(theirs, Error)
        or isinstance(ours, Error)
    ):
        return False
    heads = [
        {line[2:].lower() for line in text.decode().splitlines() if line.startswith("# ")}
        for text in (theirs, ours)
    ]
    return heads[0] & INFO_SECTIONS <= heads[1]


def command_entries(theirs, ours, asked):
    """Of each command that both describe: name, arity, first key, last key, step."""
    if not isinstance(theirs, list) or not isinstance(ours, list):
        return False
    known = {entry[0]: entry for entry in theirs if entry}
    mine = {entry[0]: entry for entry in ours if entry}
    expected = [bool(entry) for entry in theirs]
    if len(theirs) < 10 and expected != [bool(entry) for entry in ours]:
        return False
    at = (1, 3, 4, 5)
    return all(
        [known[name][index] for index in at] == [entry[index] for index in at]
        for name, entry in mine.items()
        # Redis 7.2 gave these two commands an option.
        if name in known and (asked.version >= (7, 2) or name not in (b"zrank", b"zrevrank"))
    )


def command_names(theirs, ours, _):
    return (
        isinstance(theirs, list)
        and isinstance(ours, list)
        and {name.encode() for name in NAMES} & set(theirs) <= set(ours)
    )


def command_documents(theirs, ours, _):
    if not isinstance(theirs, list) or not isinstance(ours, list):
        return False
    theirs, ours = (
        value if not value or isinstance(value[0], tuple) else list(zip(value[::2], value[1::2]))
        for value in (theirs, ours)
    )
    return len(theirs) > 10 or sorted(name for name, _ in theirs) == sorted(name for name, _ in ours)


def parameters(theirs, ours, asked):
    if not isinstance(theirs, list) or not isinstance(ours, list):
        return False
    theirs, ours = (
        dict(value if not value or isinstance(value[0], tuple) else zip(value[::2], value[1::2]))
        for value in (theirs, ours)
    )
    if asked.version < (7, 2):
        ours = {name: value for name, value in ours.items() if name not in PARAMETERS_AFTER_7_0}
    ours = {name: value for name, value in ours.items() if name not in PARAMETERS_OF_DHT_ONLY}
    few = len(theirs) < 5
    missing = few and set(theirs) - set(ours) or set(ours) - set(theirs)
    return not missing and all(
        theirs[name] == value for name, value in ours.items() if name not in OWN_PARAMETERS
    )


def saving(theirs, ours, _):
    """Saved, begun, or busy with the one before; ours has no --data here, and says so."""
    words = (b"OK", b"Background ", b"ERR Background ", b"ERR Another child process is active")
    nowhere = b"ERR there is nowhere to save to: start the server with --data DIR"
    return isinstance(ours, bytes) and theirs.startswith(words) and ours.startswith((*words, nowhere))


def slow_entries(theirs, ours, _):
    return (
        isinstance(theirs, list)
        and isinstance(ours, list)
        and all(isinstance(entry, list) and len(entry) == 6 for entry in ours)
    )


TABLE = [
    Allowed(["client", "config", "hello", "nosuch"], same_text, "an error that shows bytes of no text is text all the same"),
    Allowed(["keys"], same_members, "in no order: the keys are compared as a set"),
    Allowed(["dbsize"], without_the_expired, "redis-server counts an expired key until it comes by"),
    Allowed(["randomkey"], a_key_that_is_there, "any key; it must be there"),
    Allowed(
        ["ttl"],
        near_or_beyond(SECONDS_APART_MAX),
        "counts down between the two requests; no time here is later than the year 586,000",
    ),
    Allowed(["client|kill"], both_errors, "of several faults another one is told"),
    Allowed(["increx"], syntax_first, "dht checks the syntax of all options before their values"),
    Allowed(["hello"], password_first, "like Redis 7.0, dht checks the password before the options that follow it"),
    Allowed(
        ["expire", "pexpire", "expireat", "pexpireat", "hgetex", "hsetex", "function|list", "function|load"],
        cut_short,
        "a word that an error shows is cut at 128 bytes",
    ),
    Allowed(["hgetall", "hkeys", "hvals", "hscan", "hscan novalues"], same_in_any_order, "a large hash has no order"),
    Allowed(["hrandfield"], fields_of_the_hash, "the fields are random"),
    Allowed(["httl"], each_near(near(SECONDS_APART_MAX)), "time passes between the two requests"),
    Allowed(["hpttl"], each_near(near(MILLISECONDS_APART_MAX)), "time passes between the two requests"),
    Allowed(["hexpiretime"], each_near(near_if_relative(SECONDS_APART_MAX)), "exact unless a relative time was set"),
    Allowed(["hpexpiretime"], each_near(near_if_relative(MILLISECONDS_APART_MAX)), "exact unless a relative time was set"),
    Allowed(["object|encoding"], encodings_of_one_type, "values are stored differently"),
    Allowed(["memory|stats"], memory_fields, "the numbers are the server's own"),
    Allowed(["role"], same_role, "the replication offset is the server's own"),
    Allowed(["latency|histogram"], lambda theirs, ours, _: both_lists(theirs, ours), "the times are the server's own"),
    Allowed(["lolwut"], both_texts, "the text is the server's own"),
    Allowed(["lcs"], too_large_for_redis, "the limit of dht does not depend on proto-max-bulk-len"),
    Allowed(["acl|load", "acl|save"], same_first_sentence, "the advice names an option of dht"),
    Allowed(["object|refcount"], both_integers, "Redis shares small integers"),
    Allowed(["latency|doctor", "memory|doctor", "memory|malloc-stats"], both_texts, "the reports are the server's own"),
    Allowed([name for name in COMMANDS if name.endswith("|help")], lines_of_help, "the texts are the server's own"),
    Allowed(
        ["pttl"],
        near_or_beyond(MILLISECONDS_APART_MAX),
        "counts down between the two requests; no time here is later than the year 586,000",
    ),
    Allowed(
        ["expiretime"],
        near_if_relative(SECONDS_APART_MAX),
        "set from now; exact where no time was set from now",
    ),
    Allowed(
        ["pexpiretime"],
        near_if_relative(MILLISECONDS_APART_MAX),
        "set from now; exact where no time was set from now",
    ),
    Allowed(["time"], near_in_time, "two moments"),
    Allowed(["lastsave"], both_integers, "two moments"),
    Allowed(["save", "bgsave", "bgrewriteaof"], saving, "whether the save before is still under way"),
    Allowed(["object|idletime"], both_integers, "counts up between the two requests"),
    Allowed(["memory|usage"], both_integers, "another allocator and another table"),
    Allowed(["hello"], same_hello, "version and id are the server's own"),
    Allowed(["client|id"], both_integers, "counts connections"),
    Allowed(
        ["client|list", "client|info"],
        client_lines,
        "addresses and counts; the fields that clients read are there",
    ),
    Allowed(["client|maint_notifications"], an_unknown_then_ok, "libraries send it, but only hosted servers have it"),
    Allowed(["config|rewrite"], both_errors, "dht never rewrites its configuration file"),
    Allowed(["info|keyspace"], same_databases, "counted once what has expired is gone; the mean time left is an estimate"),
    Allowed(["info"], info_sections, "numbers are the server's own; the sections asked for must be there"),
    Allowed(
        ["command", "command|info"],
        command_entries,
        "fewer commands and flags; arity and key positions are equal",
    ),
    Allowed(["command|count"], both_integers, "fewer commands"),
    Allowed(["command|list"], command_names, "fewer commands; those of the contract are all there"),
    Allowed(["command|docs"], command_documents, "texts of one's own for the same commands"),
    Allowed(
        ["config|get"],
        parameters,
        "fewer parameters; equal where it is not an address or a bound of one's own",
    ),
    Allowed(["slowlog|get"], slow_entries, "what was slow"),
    Allowed(["slowlog|len"], both_integers, "what was slow"),
    *(Allowed(*entry) for family in MORE_FAMILIES.values() for entry in family.allowed),
]


def has_malformed_key_count(words):
    """In COMMAND GETKEYS, Redis reads a number of keys such as `1.0` leniently, although the command itself refuses it."""
    for index, names in enumerate(KEY_COUNT_AT, 1):
        if len(words) > index and names.fullmatch(words[0].lower()):
            return not re.fullmatch(rb"0|-?[1-9]\d?", words[index])
    return False


def is_comparable(request, version):
    """Returns false for the few requests that this version of Redis gets wrong, that changed before 7.4, or that
    exceed a limit of the dht."""
    if not all(family.is_comparable(request, version) for family in MORE_FAMILIES.values()):
        return False
    smallest, largest = b"%d" % -(2**63), b"%d" % (2**63 - 1)
    if request.name == "lset":
        # Redis 7.4 truncates the index to 32 bits.
        return smallest not in request.words and largest not in request.words
    if request.name == "set if":
        # Redis 8.8 sends two replies to SET with GET and a malformed digest.
        words = [word.upper() for word in request.words]
        return b"GET" not in words or all(len(digest) == 16 for word, digest in zip(words, words[1:]) if word.startswith(b"IFD"))
    if request.name in ("hello", "client|setname", "client|setinfo"):
        return all(len(word) <= CLIENT_NAME_MAX for word in request.words)
    if version < (7, 4) and request.name == "scan":
        return not request.words or request.words[1] not in (b"", b" 1")
    if version < (7, 2) and request.name in ("lrem", "lpos"):
        return smallest not in request.words
    if request.name.startswith("command|getkeys") and has_malformed_key_count(request.words[2:]):
        return False
    if version < (7, 2) and request.name.startswith("command|getkeys"):
        return len(request.words) > 3
    return True


def allowed(theirs, ours, asked):
    """The reason why these two replies may differ, if there is one."""
    for entry in TABLE:
        if asked.request.name in entry.names and entry.judge(theirs, ours, asked):
            return entry.reason
    return None
