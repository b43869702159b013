"""Gives dht and Redis 7.4 the same generated ACL rules, and compares how each server lists and enforces them.

Each episode changes the rules of one user several times. After each change, the test takes requests from the generators
of test_redis.py, and checks with `ACL DRYRUN` whether the user may run them. It also logs in as the user and runs
some requests: directly, from a script and in a transaction.

    RINGWISE_SEEDS=n  runs the episodes 0 to n-1 (default 30); m..n runs the episodes m to n-1
"""

import collections
import hashlib
from random import Random

from support.redis_server import Redis
from support.resp import Error, Wire, decoded, encoded
from support.seeds import selected_seeds

from dht.compare.all_requests import COMMANDS, KEYS, request
from dht.compare.command_table import listed
from dht.server import Server

CHANGES = 4
DRY_RUNS = 60
# When dht explains why it denies a request, it truncates key and channel names that are longer than this.
NAME_BYTES_MAX = 1024
PATTERNS = [b"k*", b"?", b"[a-m]*", b"[^k]*", b"*a", b"{*", b"?*", b"news", *KEYS]
HASH = hashlib.sha256(b"one").hexdigest()
SELECTOR_RULES = """
    allkeys resetkeys allchannels resetchannels allcommands nocommands +@ALL +@all ~* &* %R~* +select|0 +GET|K +echo|a
"""
USER_RULES = f"on off nopass resetpass reset clearselectors skip-sanitize-payload >one >two <one #{HASH} !{HASH}"
INVALID_RULES = "nosuch + -@ +@nosuch -get|k +get| +config|nosuch +config|get|a +get|a|b %X~a %~a #12 ( ) (on)"
# These requests have the same reply on both servers, and neither block nor change the connection.
EXECUTED = """
    GET _, SET _ 1, SET _ 1 GET, MSET _ 1 _ 2, MGET _ _, DEL _ _, EXISTS _, RENAME _ _, COPY _ _, APPEND _ 1,
    LPOP _, BITFIELD _ GET u4 0, SUNIONSTORE _ _ _, SORT _ BY w*, SORT _ BY nosort, SORT_RO _ GET w*, SORT _ GET #,
    SORT _ STORE _, PUBLISH _ hi, SPUBLISH _ hi, SELECT 0, ECHO _, DBSIZE, OBJECT FREQ missing
"""
CALL = b"return {redis.acl_check_cmd(unpack(ARGV)), redis.pcall(unpack(ARGV))}"


class Pair:
    """A connection to each server."""

    def __init__(self, theirs: Wire, ours: Wire):
        self.wires = theirs, ours

    def replies(self, *words) -> list:
        return [decoded(wire.ask(*words)) for wire in self.wires]

    def compare(self, *requests: list[bytes]) -> list[bytes]:
        for wire in self.wires:
            wire.send(b"".join(map(encoded, requests)))
        replies = [[wire.reply() for wire in self.wires] for _ in requests]
        for words, (theirs, ours) in zip(requests, replies, strict=True):
            # dht replaces invalid UTF-8 in its error messages, so make the same replacement in both replies.
            is_same = theirs.decode(errors="replace") == ours.decode(errors="replace")
            is_same = is_same or (words[:2] == [b"ACL", b"DRYRUN"] and self.may_differ(words[3:], theirs, ours))
            assert is_same, f"{words!r:.600}\n  redis {theirs!r:.900}\n  dht   {ours!r:.900}"
        return [ours for _, ours in replies]

    def may_differ(self, words: list[bytes], theirs: bytes, ours: bytes) -> bool:
        """Whether two replies to the dry run of a request may differ."""
        name = words[0].upper()
        if name == b"PFMERGE" and len(words) == 2:
            return theirs == b"+OK\r\n"  # Redis does not check the destination if there is no source.
        if name == b"PSUBSCRIBE" and any(b"\0" in word for word in words):
            return ours.endswith(b"channel\r\n")  # Redis compares patterns only up to a NUL.
        if len(ours) > NAME_BYTES_MAX:
            return decoded(theirs)[:NAME_BYTES_MAX] == decoded(ours)[:NAME_BYTES_MAX]
        # In a malformed request, the servers may disagree about which arguments are keys. That is harmless if both
        # servers would reject the request anyway.
        [description] = decoded(self.wires[0].ask("COMMAND", "INFO", name))
        is_about_keys = all(reply.endswith((b"+OK\r\n", b" key\r\n")) for reply in (theirs, ours))
        if not is_about_keys or b"movablekeys" not in description[2]:
            return False
        their_keys, our_keys = self.replies("COMMAND", "GETKEYS", *words)
        is_ambiguous = their_keys != our_keys or isinstance(our_keys, Error)
        return is_ambiguous and all(isinstance(reply, Error) for reply in self.replies(*words))


class Generator:
    def __init__(self, seed: int, names: list[str], categories: list[bytes]):
        self.random = Random(seed)
        self.names = names
        self.categories = categories
        # Rules and requests prefer the same few commands, so that a rule often applies to a request.
        self.favourites = self.random.sample(names, 12)

    def word(self, choices: str) -> bytes:
        return self.random.choice(choices.split()).encode()

    def selector_rule(self) -> bytes:
        choice = self.random.choice
        name = choice(self.favourites).encode()
        category = self.word("+@ +@ -@") + choice(self.categories)
        key = self.word("~ ~ %R~ %W~ %rw~") + choice(PATTERNS)
        command = self.word("+ -") + choice([name, name.upper(), name.split(b"|")[0]])
        return choice([category, key, key, command, b"&" + choice(PATTERNS), self.word(SELECTOR_RULES)])

    def rules(self) -> list[bytes]:
        rules = []
        for _ in range(self.random.randint(1, 6)):
            inner = [self.word("+@all +@write +@read -@all"), *(self.selector_rule() for _ in range(3))]
            selector = b"(" + b" ".join(rule for rule in inner if rule.isascii() and b"\0" not in rule) + b")"
            kinds = [[self.selector_rule()], [self.word(USER_RULES)], [selector], selector.split(b" ")]
            rules += self.random.choices([*kinds, [self.word(INVALID_RULES)]], [36, 6, 3, 3, 1])[0]
        return rules

    def any_request(self) -> list[bytes]:
        if self.random.random() < 0.1:
            return [self.word("SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE"), *self.random.sample(PATTERNS, 2)]
        name = self.random.choice(self.random.choice([self.names, self.favourites]))
        return request(self.random, False, name, self.names).words or [b"SCAN", b"0"]

    def executed_request(self) -> list[bytes]:
        words = self.random.choice(EXECUTED.split(",")).encode().split()
        return [self.random.choice([b"k", b"k1", b"a", b"news"]) if word == b"_" else word for word in words]


def episode(generator: Generator, admin: Pair, user: Pair, outcomes: collections.Counter) -> None:
    set_user = [b"ACL", b"SETUSER", b"ann"]
    admin.replies("HELLO", generator.word("2 3"))
    admin.compare(
        [b"CONFIG", b"SET", b"acl-pubsub-default", generator.word("resetchannels resetchannels allchannels")],
        [*set_user, b"reset", b"on", b">one", generator.word("+@all -@all"), b"(+eval +@transaction)"],
        [b"ACL", b"LOG", b"RESET"],
    )
    user.compare([b"AUTH", b"ann", b"one"])
    for _ in range(CHANGES):
        changed, *_ = admin.compare([*set_user, *generator.rules()], [b"ACL", b"GETUSER", b"ann"], [b"ACL", b"LIST"])
        outcomes["valid change" if changed == b"+OK\r\n" else "invalid change"] += 1
        for reply in admin.compare(*([b"ACL", b"DRYRUN", b"ann", *generator.any_request()] for _ in range(DRY_RUNS))):
            outcomes["malformed" if reply.startswith(b"-") else reply.split()[-1].decode()] += 1
        user.compare([b"AUTH", b"ann", generator.word("one two")])
        for words in (generator.executed_request() for _ in range(4)):
            user.compare(words, [b"EVAL", CALL, b"0", *words])
            # SORT is not compared in a transaction. dht checks the patterns of SORT when the command is queued, whereas
            # Redis checks them when the command is executed.
            if not words[0].startswith(b"SORT"):
                user.compare([b"MULTI"], words, [b"EXEC"])
    admin.replies("HELLO", 2)
    # The first fields are the count, the reason, the context, the object and the user.
    theirs, ours = ([entry[:10] for entry in log] for log in admin.replies("ACL", "LOG", 100))
    assert theirs == ours, f"ACL LOG\n  redis {theirs}\n  dht   {ours}"


def compare(admin: Pair, user: Pair) -> None:
    their_names, our_names = map(listed, admin.wires)
    common = their_names & our_names
    categories = decoded(admin.compare([b"ACL", b"CAT"])[0])
    for category in categories:
        theirs, ours = ({name.decode() for name in names} & common for names in admin.replies("ACL", "CAT", category))
        assert theirs == ours, (category, theirs ^ ours)
    admin.compare([b"ACL", b"SETUSER", b"ann", *(b"-" + name.encode() for name in sorted(their_names))])
    outcomes = collections.Counter()
    for seed in selected_seeds(30):
        try:
            episode(Generator(seed, sorted(common & set(COMMANDS)), categories), admin, user, outcomes)
        except AssertionError as difference:
            raise AssertionError(f"RINGWISE_SEEDS={seed}..{seed + 1}") from difference
    theirs, ours = (
        [line for line in info.split() if line.startswith(b"acl_access_denied")] for info in admin.replies("INFO")
    )
    assert theirs == ours, (theirs, ours)
    assert all(outcomes[kind] for kind in ("+OK", "command", "key", "channel")), "a kind of decision never occurred"


def test_acl_rules_are_listed_and_enforced_as_in_redis(redis_7_4: str) -> None:
    with (
        Redis(redis_7_4) as redis,
        Server("--max-failed-logins", "0") as dht,
        Wire(redis.resp) as their_admin,
        Wire(dht.resp) as our_admin,
        Wire(redis.resp) as their_user,
        Wire(dht.resp) as our_user,
    ):
        compare(Pair(their_admin, our_admin), Pair(their_user, our_user))
