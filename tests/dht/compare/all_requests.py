"""Requests for a Redis server, made from a seed: every command, with what is usual, at the edge, and wrong.

The hard thing is to stay comparable: two servers that get the same bytes a moment apart must owe the same answer.
So a key's time to live is either long past or far away, two times that are compared with each other are never
equal, and whatever depends on the server alone is asked for in a way that the table in test_redis.py judges.
"""

from dht.compare import bitmap_requests
from dht.compare import blocking_requests
from dht.compare import dump_requests
from dht.compare import function_requests
from dht.compare import geo_requests
from dht.compare import hyperloglog_requests
from dht.compare import pubsub_requests
from dht.compare import restore_requests
from dht.compare import script_requests
from dht.compare import set_requests
from dht.compare import sort_requests
from dht.compare import sorted_set_requests
from dht.compare import stream_requests
from dht.compare.data_requests import COMPARING_STRINGS, HASHES, LISTS, initial_field_expiry, initial_hash, initial_list, initial_string
from support.resp import encoded, inline
from dht.compare.server_requests import ADMINISTRATION, EXACT

# The families that have a module of their own.
MORE_FAMILIES = {
    "set": set_requests.FAMILY,
    "sorted_set": sorted_set_requests.FAMILY,
    "stream": stream_requests.FAMILY,
    "bitmap": bitmap_requests.FAMILY,
    "hyperloglog": hyperloglog_requests.FAMILY,
    "geo": geo_requests.FAMILY,
    "blocking_list": blocking_requests.LIST_FAMILY,
    "blocking_sorted_set": blocking_requests.SORTED_SET_FAMILY,
    "script": script_requests.FAMILY,
    "sort": sort_requests.FAMILY,
    "pubsub": pubsub_requests.FAMILY,
    "function": function_requests.FAMILY,
    "dump": dump_requests.FAMILY,
    "restore": restore_requests.FAMILY,
}
KEYS = [b"a", b"b", b"c", b"n", b"{tag}a", b"{tag}b", b"", b"\x00\xff\r\n", b"key with space", b"A*[?]"]
# 44 and 45 bytes: on both sides of the longest string that is embedded.
TEXTS = [
    b"",
    b"x",
    b"hello",
    b"two words",
    b"\x00\x01\xfe\xff",
    b"a\r\nb",
    b"4" * 20,
    b"e" * 44,
    b"r" * 45,
    b"l" * 3000,
]
WHOLE = [b"0", b"1", b"-1", b"10", b"42", b"-7", b"9223372036854775807", b"-9223372036854775808"]
ODD = [
    b"",
    b" 1",
    b"1 ",
    b"+1",
    b"01",
    b"-0",
    b"1.0",
    b"0x10",
    b"1e3",
    b"abc",
    b"9223372036854775808",
    b"-9223372036854775809",
]
FLOATS = [
    b"0.1",
    b"0.2",
    b"3.0e3",
    b"5e-3",
    b"-0.0",
    b"1e17",
    b"1.5",
    b"-2.25",
    b"1e300",
    b"3.14159265358979",
]
ODD_FLOATS = [b"nan", b"inf", b"-inf", b"1e5000", b" 1.5", b"1.5 ", b"1,5", b"", b"abc", b"0x1p3", b"1e"]
FAR_SECONDS = [b"32503680000", b"9999999999"]
FAR_MILLISECONDS = [b"32503680000000", b"9999999999999"]
PATTERNS = [
    b"*",
    b"?",
    b"a",
    b"[a-c]",
    b"[^a]",
    b"{tag}*",
    b"*a*",
    b"\\A\\*\\[*",
    b"",
    b"**",
    b"[",
    b"[a",
    b"[c-a]",
    b"key with*",
    b"\\",
]
# Those that requests choose and that are compared: the first, the last, and whatever else WHOLE and ODD can name.
DATABASES = [b"0", b"1", b"10", b"15"]
# A request that is sent first, because its reply is needed to judge the command. `None` stands for the command's key.
PRECEDED_BY = {
    "randomkey": ["keys", b"*"],
    "dbsize": ["keys", b"*"],
    "hrandfield": ["hgetall", None],
    **{name: ["object|encoding", None] for name in ("hgetall", "hkeys", "hvals", "hscan", "hscan novalues")},
    **{name: before for family in MORE_FAMILIES.values() for name, before in family.preceded_by.items()},
}
# Commands that are never in a pipeline or a transaction. The first is judged by asking the reference again. Redis refuses
# the others before it queues them.
ALONE = ["info|keyspace", "debug", "client|maint_notifications"]
ALONE += [name for family in MORE_FAMILIES.values() for name in family.alone]
# One word less could end redis-server, take the memory that the rest needs, or scan from a cursor of nobody's.
NEVER_SPOILT = ["shutdown", "config", "scan", "hscan", *EXACT]
NEVER_SPOILT += [name for family in MORE_FAMILIES.values() for name in family.never_spoilt]
# The longest value, where redis-server is told the same bound as the dht has.
VALUE_BYTES_MAX = 16 * 1024 * 1024


class Request:
    """Bytes to send, and how the answer is to be read."""

    def __init__(self, name, wire, shown, how="one", words=()):
        self.name = name
        self.words = words
        self.wire = wire
        self.shown = shown
        # "one" reply; "several", until that of a closing ECHO; "closing", until the server closes;
        # "scan", a whole iteration; "alone", one reply that is judged by asking redis-server a second time.
        self.how = how


class Maker:
    """Chooses words. `relative` says whether times may count from now, which no two servers agree on exactly."""

    def __init__(self, random, relative, names, usual_keys=KEYS):
        self.random = random
        # The commands that the reference server has.
        self.names = names
        self.usual_keys = usual_keys
        self.relative = relative

    def one(self, *choices):
        return self.random.choice(choices)

    def chance(self, share):
        return self.random.random() < share

    def key(self):
        return self.random.choice(self.usual_keys if self.chance(0.85) else KEYS)

    def command(self):
        return self.random.choice([name for name in NAMES if name in self.names])

    def request_words(self, name):
        """Returns all words of a request of another command."""
        return request(self.random, self.relative, name, self.names).words

    def keys(self, most=5):
        return [self.key() for _ in range(self.random.randint(1, most))]

    def value(self):
        return self.random.choice(self.random.choice([TEXTS, WHOLE, FLOATS, ODD]))

    def pairs(self):
        return [word for key in self.keys() for word in (key, self.value())]

    def database(self):
        return self.random.choice(DATABASES * 3 + [b"16", b"-1", self.integer()])

    def integer(self):
        return self.random.choice(ODD if self.chance(0.25) else WHOLE)

    def float(self):
        return self.random.choice(ODD_FLOATS if self.chance(0.25) else FLOATS + WHOLE)

    def position(self):
        near = b"%d" % self.random.randint(-8, 8)
        return self.random.choice([near, near, near, self.integer()])

    def offset(self):
        near = b"%d" % self.random.randint(0, 60)
        edge = b"%d" % (VALUE_BYTES_MAX + self.random.randint(-2, 2))
        return self.random.choice([near] * 20 + [b"-1", b"536870912", self.integer(), edge])

    def amount(self, per_second):
        """A time from now: never twice the same, so that GT and LT do not depend on the millisecond."""
        if self.chance(0.3):
            largest = [b"9223372036854775807", b"9223372036854775" if per_second == 1 else b"9223372036854775000"]
            return self.random.choice(ODD + [b"0", b"-1", b"-100", *largest, b"-9223372036854775808"])
        if self.relative:
            return b"%d" % (self.random.randint(1000, 100_000_000) * per_second)
        return b"-5"

    def moment(self, per_second):
        """A time on the calendar."""
        far = FAR_SECONDS if per_second == 1 else FAR_MILLISECONDS
        return self.random.choice(far * 4 + [b"1", b"0", b"-1", b"9223372036854775807"] + ODD)

    def time_option(self):
        name = self.one("EX", "PX", "EXAT", "PXAT")
        per_second = 1000 if name[0] == "P" else 1
        return [name, self.moment(per_second) if "AT" in name else self.amount(per_second)]

    def some(self, *options):
        """A few of the options, in any order, now and then one twice or one that conflicts."""
        count = self.random.choice([0, 1, 1, 1, 2, 2, 3])
        chosen = [self.random.choice(options) for _ in range(count)]
        return [word for option in chosen for word in (option() if callable(option) else [option])]

    def cased(self, word):
        return self.one(word, word, word.lower(), word.title())

    def words(self, name, words, is_exact):
        """As bytes, and now and then with a word missing, one too many, or one spoilt."""
        words = [word if isinstance(word, bytes) else self.cased(str(word)).encode() for word in words]
        if is_exact:
            return [name.upper().encode(), *words]
        if self.chance(0.06) and words:
            words.pop(self.random.randrange(len(words)))
        elif self.chance(0.06):
            words.insert(self.random.randint(0, len(words)), self.value())
        elif self.chance(0.04) and words:
            words[self.random.randrange(len(words))] = self.random.choice(ODD)
        return [self.cased(name.upper()).encode(), *words]


def set_options(m):
    return m.some("NX", "XX", "GET", "KEEPTTL", m.time_option, m.time_option)


def expire(per_second, calendar):
    def words(m):
        when = m.moment(per_second) if calendar else m.amount(per_second)
        return [m.key(), when, *(m.some("NX", "XX", "GT", "LT") if m.chance(0.5) else [])]

    return words


def data_command(m):
    """Returns the words of a command on keys, or of one without keys, for COMMAND GETKEYS."""
    names = [name for name in m.names if name in DATA and name != "scan"]
    words = request(m.random, m.relative, m.random.choice(names), m.names).words
    return m.one(*[words] * 8, ["ping"], ["nosuch", "k"], ["memory", "usage", "k"], ["watch", "a", "b"])


def one_key(m):
    return [m.key()]


def some_keys(m):
    return m.keys()


def key_and_value(m):
    return [m.key(), m.value()]


def nothing(_):
    return []


CONNECTION = {
    "ping": lambda m: m.one([], [], [m.value()]),
    "echo": lambda m: [m.value()],
    "hello": lambda m: m.one(
        [],
        ["2"],
        ["3"],
        ["4"],
        ["1"],
        [m.integer()],
        ["3", "SETNAME", m.value()],
        ["2", "AUTH", "default", "secret"],
        ["3", "AUTH", "nobody", "secret"],
        ["3", "AUTH", "default", "x", "SETNAME", "me"],
        ["2", "NOSUCH"],
        ["3", "AUTH", "default"],
    ),
    "auth": lambda m: m.one(["secret"], ["default", "secret"], ["nobody", "secret"], ["a", "b", "c"]),
    "select": lambda m: [m.database()],
    "reset": nothing,
    "quit": lambda m: m.one([], [m.value()]),
    "client|id": nothing,
    "client|getname": nothing,
    "client|setname": lambda m: [m.one(b"me", b"", b"two words", b"a\nb", b"~tilde~", b"\xff")],
    "client|setinfo": lambda m: [
        m.one("LIB-NAME", "LIB-VER", "NOSUCH"),
        m.one(b"lib", b"1.2.3", b"two words"),
    ],
    "client|list": lambda m: m.one(
        [],
        [],
        ["TYPE", "normal"],
        ["TYPE", "nosuch"],
        ["ID", "0"],
        ["ID", "abc"],
        ["NOSUCH"],
        ["TYPE", "pubsub"],
        ["TYPE", "replica"],
    ),
    "client|info": nothing,
    "client|kill": lambda m: m.one(
        ["ID", "99999999"],
        ["ADDR", "1.2.3.4:5"],
        ["LADDR", "1.2.3.4:5"],
        ["TYPE", "nosuch"],
        ["TYPE", "pubsub"],
        ["ID", "abc"],
        ["ID", "0"],
        ["1.2.3.4:5"],
        ["USER", "nobody"],
        ["USER", "default", "ID", "99999999"],
        ["SKIPME", "maybe"],
        ["NOSUCH", "x"],
        ["ID", "99999999", "SKIPME", "yes"],
    ),
    "client|no-evict": lambda m: [m.one("ON", "OFF", "MAYBE")],
    "client|reply": lambda m: [m.one("ON", "ON", "MAYBE")],
    "client|nosuch": nothing,
    "command": nothing,
    "command|count": nothing,
    "command|docs": lambda m: m.one([], ["get"], ["get", "SET"], ["nosuch"]),
    "command|info": lambda m: m.one(
        [m.command()], [m.command(), "nosuch"], ["client|id"], []
    ),
    "command|list": lambda m: m.one(
        [],
        [],
        ["FILTERBY", "PATTERN", b"xx*"],
        ["FILTERBY", "PATTERN", b"get"],
        ["FILTERBY", "ACLCAT", "nosuch"],
        ["FILTERBY", "MODULE", "nosuch"],
        ["FILTERBY"],
        ["NOSUCH"],
    ),
    "command|getkeys": data_command,
    "command|getkeysandflags": data_command,
    "command|nosuch": nothing,
}

STRINGS = {
    "get": one_key,
    "set": lambda m: [m.key(), m.value(), *set_options(m)],
    "setnx": key_and_value,
    "setex": lambda m: [m.key(), m.amount(1), m.value()],
    "psetex": lambda m: [m.key(), m.amount(1000), m.value()],
    "getset": key_and_value,
    "getdel": one_key,
    "getex": lambda m: [m.key(), *m.some("PERSIST", m.time_option, m.time_option)],
    "mget": some_keys,
    "mset": lambda m: m.pairs(),
    "msetnx": lambda m: m.pairs(),
    "append": key_and_value,
    "strlen": one_key,
    "getrange": lambda m: [m.key(), m.position(), m.position()],
    "substr": lambda m: [m.key(), m.position(), m.position()],
    "setrange": lambda m: [m.key(), m.offset(), m.random.choice(TEXTS)],
    "incr": one_key,
    "decr": one_key,
    "incrby": lambda m: [m.key(), m.integer()],
    "decrby": lambda m: [m.key(), m.integer()],
    "incrbyfloat": lambda m: [m.key(), m.float()],
}

KEYSPACE = {
    "del": some_keys,
    "unlink": some_keys,
    "exists": some_keys,
    "touch": some_keys,
    "type": one_key,
    "expire": expire(1, False),
    "pexpire": expire(1000, False),
    "expireat": expire(1, True),
    "pexpireat": expire(1000, True),
    "ttl": one_key,
    "pttl": one_key,
    "expiretime": one_key,
    "pexpiretime": one_key,
    "persist": one_key,
    "keys": lambda m: [m.random.choice(PATTERNS)],
    "scan": lambda m: m.one(
        ["abc"],
        ["9" * 30],
        ["0", "COUNT", "0"],
        ["0", "COUNT", "-1"],
        ["0", "COUNT", "abc"],
        ["0", "NOSUCH"],
        ["0", "MATCH"],
        ["0", "COUNT", "5", "NOSUCH", "x"],
        [m.one(b"", b" 1", b"1.0", b"abc"), "COUNT", "0"],
    ),
    "randomkey": nothing,
    "rename": lambda m: [m.key(), m.key()],
    "renamenx": lambda m: [m.key(), m.key()],
    "copy": lambda m: [
        m.key(),
        m.key(),
        *(
            m.some("REPLACE", lambda: ["DB", m.database()], "NOSUCH")
            if m.chance(0.6)
            else []
        ),
    ],
    "move": lambda m: [m.key(), m.database()],
    "swapdb": lambda m: [m.database(), m.database()],
    "dbsize": nothing,
    "flushdb": lambda m: m.one([], ["ASYNC"], ["SYNC"], ["NOSUCH"]),
    "flushall": lambda m: m.one([], ["ASYNC"], ["SYNC"], ["NOSUCH"]),
    "object|encoding": one_key,
    "object|freq": one_key,
    "object|idletime": one_key,
    "object|nosuch": one_key,
}

SERVER = {
    "info": lambda m: m.one(
        [],
        ["server"],
        ["clients", "memory"],
        ["keyspace"],
        ["nosuch"],
        ["everything"],
        ["default"],
        ["ALL"],
        ["stats", "cpu"],
        ["persistence"],
        ["cluster"],
    ),
    "info|keyspace": nothing,
    "config|get": lambda m: m.one(
        ["maxmemory"],
        ["maxmemory-policy"],
        ["save"],
        ["appendonly"],
        ["databases"],
        ["timeout"],
        ["proto-max-bulk-len"],
        ["nosuch"],
        ["maxmemory", "timeout"],
        ["maxmemory", "MAXMEMORY"],
        ["maxm*"],
        ["hash-max-*"],
        ["list-*"],
        ["*"],
    ),
    "config|set": lambda m: m.one(
        ["maxmemory", m.one("0", "1gb", "1GB", "500mb", "2000000000", "abc", "-1", "1xb")],
        [
            "maxmemory-policy",
            m.one("noeviction", "allkeys-lru", "volatile-lru", "allkeys-random", "volatile-ttl", "nosuch"),
        ],
        ["nosuch", "1"],
        ["maxmemory"],
        ["maxmemory", "0", "nosuch", "1"],
        ["maxmemory", "0", "maxmemory", "1gb"],
        ["databases", "4"],
        ["maxmemory", "0", "maxmemory-policy", "noeviction"],
        ["maxclients", "abc"],
        ["maxclients", "0"],
        [m.one("hash-max-listpack-entries", "hash-max-ziplist-value", "list-compress-depth"), m.one("-1", "abc")],
        [m.one("list-max-listpack-size", "list-max-ziplist-size"), m.one("-2", "abc", "9999999999")],
        ["list-max-listpack-size", "-2", "list-max-ziplist-size", "-2"],
    ),
    "config|resetstat": nothing,
    "config|nosuch": nothing,
    "time": nothing,
    "memory|usage": lambda m: m.one(
        [m.key()],
        [m.key()],
        [m.key(), "SAMPLES", "5"],
        [m.key(), "SAMPLES", "-1"],
        [m.key(), "SAMPLES", "abc"],
        [m.key(), "NOSUCH", "1"],
    ),
    "memory|nosuch": nothing,
    "slowlog|get": lambda m: m.one([], ["5"], ["-1"], ["-2"], ["abc"]),
    "slowlog|len": nothing,
    "slowlog|reset": nothing,
    "slowlog|nosuch": nothing,
    "shutdown": lambda m: m.one(["NOSUCH"], ["SAVE", "NOSAVE"], ["ABORT"], ["ABORT", "NOSAVE"]),
    "wait": lambda m: m.one(
        ["0", "0"], ["0", "100"], ["1", "1"], ["0", "-1"], ["abc", "0"], ["0", "abc"], ["-1", "10"]
    ),
    "waitaof": lambda m: [m.one("0", "0", "0", "1", "2", "abc"), m.one("0", "0", "1", "-1", "abc"), m.one("1", "-1", "abc")],
    "save": nothing,
    "bgsave": lambda m: m.one([], ["SCHEDULE"], ["NOSUCH"]),
    "lastsave": nothing,
    "nosuch": lambda m: m.one([], ["one"], ["one", b"t\r\nwo"], [b"x" * 200], ["a"] * 40),
}

FAMILIES = {"string": {**STRINGS, **COMPARING_STRINGS}, "hash": HASHES, "list": LISTS}
FAMILIES |= {kind: family.commands for kind, family in MORE_FAMILIES.items()}
# The keys that usually hold each type. Commands use other keys too, and so meet the wrong type.
USUAL_KEYS = {"string": KEYS[0::3], "hash": KEYS[1::3], "list": KEYS[2::3]}
USUAL_KEYS |= {kind: (KEYS * 2)[number : number + 4] for number, kind in enumerate(MORE_FAMILIES)}
DATA = {name: make for family in [*FAMILIES.values(), KEYSPACE] for name, make in family.items()}
COMMANDS = {**CONNECTION, **DATA, **SERVER, **ADMINISTRATION}
# Names that no server lists, each with a command that a server must have to be their reference.
FORMS = {
    "set if": "delex",
    "hscan novalues": "hexpire",
    "info|keyspace": "info",
    "client|maint_notifications": "client",
    **{name: "ping" for name in COMMANDS if "nosuch" in name},
    **{name: needed for family in MORE_FAMILIES.values() for name, needed in family.forms.items()},
}
NAMES = sorted({name.split("|")[0] for name in COMMANDS if name not in FORMS})

# Alone in a batch, because more or less than one reply comes, or because the reply is judged by a second question.
CLOSING = [
    b"QUIT\r\n",
    b"*1\r\n$4\r\nQUIT\r\n*1\r\n$4\r\nPING\r\n",
    b"*1\r\n:3\r\n",
    b"*abc\r\n",
    b"*1\r\n$abc\r\n",
    b"*1\r\n$-1\r\n",
    b"*1\r\n\r\n",
    b"*99999999999\r\n",
    b'SET k "unbalanced\r\n',
    b"SET k 'x'y\r\n",
    b"PING\r\n*2\r\n$4\r\nECHO\r\nabc\r\n",
    b"\r\n*0\r\n*-1\r\nPING\r\nQUIT\r\n",
    b"PING\nQUIT\n",
]
REPLY_MODES = [
    [["CLIENT", "REPLY", "SKIP"], ["PING"], ["ECHO", "seen"]],
    [["CLIENT", "REPLY", "OFF"], ["PING"], ["SET", "k", "v"], ["CLIENT", "REPLY", "ON"], ["GET", "k"]],
    [
        ["CLIENT", "REPLY", "OFF"],
        ["NOSUCH"],
        ["CLIENT", "REPLY", "SKIP"],
        ["PING"],
        ["CLIENT", "REPLY", "ON"],
        ["PING"],
    ],
]


def shown(words):
    if len(words) > 30:
        return f"{shown(words[:20])} ... ({len(words)} words)"
    return " ".join(
        repr(word)[1:] if len(word) < 60 else f"{word[:40]!r}... ({len(word)} bytes)" for word in words
    )


def request(random, relative, name, names):
    """One request of that command."""
    usual = next((USUAL_KEYS[kind] for kind, family in FAMILIES.items() if name in family), KEYS)
    maker = Maker(random, relative, names, usual)
    command, _, subcommand = name.split(" ")[0].partition("|")
    made = COMMANDS[name](maker)
    if command == "scan" and maker.chance(0.8):
        return iteration(maker)
    is_exact = command in NEVER_SPOILT or name in NEVER_SPOILT
    words = maker.words(command, [*([subcommand.upper()] if subcommand else []), *made], is_exact)
    if subcommand and (len(words) < 2 or words[1].lower() != subcommand.encode()):
        name = command
    # Redis 7.4 omits the reply to a failed authentication if other replies are waiting to be sent.
    how = "alone" if name in ALONE or b"AUTH" in map(bytes.upper, words) else "one"
    how = "closing" if name == "quit" else how
    wire = inline(words) if maker.chance(0.1) else encoded(words)
    return Request(name, wire, shown(words), how, words)


def exactly(name, *arguments):
    """Returns a request with these arguments."""
    words = [*name.upper().encode().split(b"|"), *arguments]
    return Request(name, encoded(words), shown(words), words=words)


def with_context(each):
    """Returns the request, preceded by those whose replies are needed to judge it."""
    if each.name not in PRECEDED_BY:
        return [each]
    name, *arguments = PRECEDED_BY[each.name]
    key = each.words[1] if len(each.words) > 1 else b""
    return [*with_context(exactly(name, *(argument or key for argument in arguments))), each]


def initial_keys(random, names, main_kind=None):
    """Returns requests that create small and large values of several types, with those of `main_kind` last."""
    maker = Maker(random, False, names)
    created = []
    for kind, create in (("string", initial_string), ("hash", initial_hash), ("list", initial_list)):
        for key in random.sample(USUAL_KEYS[kind], random.randint(1, 3)):
            created.append(create(maker, key))
            if kind == "hash" and "hpexpireat" in names and maker.chance(0.3):
                created.append(initial_field_expiry(maker, key))
            if maker.chance(0.2):
                created.append([b"PEXPIREAT", key, random.choice(FAR_MILLISECONDS)])
    for kind in (random.choice(list(MORE_FAMILIES)), main_kind):
        if kind in MORE_FAMILIES and MORE_FAMILIES[kind].create:
            maker.usual_keys = USUAL_KEYS[kind]
            for key in random.sample(USUAL_KEYS[kind], 4 if kind == main_kind else 2):
                created.append([b"DEL", key])
                created += MORE_FAMILIES[kind].create(maker, key) if maker.chance(0.9) else []
                if maker.chance(0.2):
                    created.append([b"PEXPIREAT", key, random.choice(FAR_MILLISECONDS)])
    return [exactly(name.decode().lower(), *arguments) for name, *arguments in created]


def iteration(m):
    """SCAN from 0 until 0, with options that are right."""
    options = m.some(
        lambda: ["MATCH", m.random.choice(PATTERNS)],
        lambda: ["COUNT", m.one(b"1", b"2", b"10", b"1000")],
        lambda: ["TYPE", m.one("string", "hash", "list", "set", "zset", "stream")],
    )
    words = [word if isinstance(word, bytes) else m.cased(word).encode() for word in options]
    scan = Request("scan", None, f"'SCAN' from 0 until 0 {shown(words)}", "scan")
    scan.options = words
    return scan


def strange(random):
    """A request whose replies are not one."""
    if random.random() < 0.5:
        wire = random.choice(CLOSING)
        return Request("quit" if b"QUIT" in wire else "(protocol)", wire, repr(wire), "closing")
    lines = [[word.encode() for word in line] for line in random.choice(REPLY_MODES)]
    return Request("client|reply", b"".join(map(encoded, lines)), "; ".join(map(shown, lines)), "several")
