"""The same bytes to a real server and to a dht, and the same bytes back.

Requests come from a seed, in episodes of a few: each begins with an empty table and a connection of its own, in
RESP2 or RESP3, one request at a time or all of them at once in pieces. Where an answer differs the episode ends,
for what follows may differ only because of it. allowed.py lists what may differ and why; all else is a failure.

Episodes alternate between a standalone dht on one core and a default dht on all cores. Some of their requests are in
transactions. The run fails if `COMMAND LIST` has a command for which no request is generated, or if `COMMAND INFO`
differs. reference_servers.py describes which server is the reference for which command.

    RINGWISE_SEEDS=n     seeds 0 to n-1 (3 unless told, 50 with --full); m..n: from m on
    RINGWISE_SEED=s      that seed alone
    RINGWISE_FAMILY=f    only the commands of this key of `FAMILIES` in all_requests.py
    RINGWISE_REQUESTS=n  requests a seed for the main reference (3000 unless told), besides those that look at the tables in between
"""

import collections
import contextlib
import os
import random

import pytest

from dht.compare import command_table
from dht.compare.allowed import TABLE, Asked, allowed, is_comparable
from support.seeds import selected_seeds
from support.redis_server import Redis
from support.reference_servers import references
from dht.compare.all_requests import COMMANDS, DATA, DATABASES, FAMILIES, FORMS, MORE_FAMILIES, VALUE_BYTES_MAX
from dht.compare.all_requests import exactly, initial_keys, request, strange, with_context
from support.resp import Closed, Error, Wire, decoded, elements, encoded
from dht.server import Server

SEEDS, EXTENDED_SEEDS, FULL_SEEDS = 3, 15, 50
ROUNDS_MAX = 10
REQUESTS = 3000
EPISODE_MAX = 30
TRANSACTION_MAX = 6
FEW_COMMANDS = 20
SCAN_ROUNDS_MAX = 10_000
SHOWN_PER_COMMAND_MAX = 2
STRANGE_SHARE = 0.03
# Episodes that set keys in two databases before anything else happens.
SECOND_DATABASE_SHARE = 0.3
TRANSACTION_SHARE = 0.08
# Episodes whose commands all work on one type, so that many of them change the same value.
ONE_FAMILY_SHARE = 0.6
ONLY_FAMILY = os.environ.get("RINGWISE_FAMILY")
# The reference has no cluster support, so these commands are compared with the standalone dht only.
CLUSTER_COMMANDS = ("cluster", "asking", "readonly", "readwrite", "replicaof", "slaveof")
# A Redis server does not have these commands, so there is nothing to compare them with.
OWN_COMMANDS = ("replication", "sentinel", "sharding")
QUIET = ("--log-level", "error")
# The limits of the dht, which the reference is given too.
LIMITS = {"proto_max_bulk_len": VALUE_BYTES_MAX, "hash_max_listpack_entries": 128}


class Report:
    """What was compared, by command."""

    def __init__(self):
        self.made = 0
        self.compared = collections.Counter()
        self.differing = collections.Counter()
        self.allowed = collections.Counter()
        self.examples = collections.defaultdict(list)

    def add(self, episode, request, theirs, ours, redis, previous=None):
        """Whether these two replies are as they should be."""
        self.compared[request.name] += 1
        if theirs == ours:
            return True
        with contextlib.suppress(ValueError, AssertionError, IndexError, TypeError):
            asked = Asked(request, episode.relative, redis, previous, episode.reference.version)
            if request.how in ("one", "alone") and allowed(decoded(theirs), decoded(ours), asked):
                self.allowed[request.name] += 1
                return True
        self.differing[request.name] += 1
        if len(self.examples[request.name]) < SHOWN_PER_COMMAND_MAX:
            self.examples[request.name].append(
                (str(episode), list(episode.before), request.shown, theirs, ours)
            )
        return False

    def print(self, skipped):
        names = sorted(self.compared, key=lambda name: (-self.differing[name], name))
        print(f"  {'command':22} compared differing allowed")
        for name in names:
            print(f"  {name:22} {self.compared[name]:8} {self.differing[name]:9} {self.allowed[name]:7}")
        for name in names:
            for episode, before, shown, theirs, ours in self.examples[name]:
                print(f"\n  {name}: {episode}")
                for line in before:
                    print(f"    after    {line}")
                print(f"    request  {shown}\n    redis    {brief(theirs)}\n    dht      {brief(ours)}")
        reasons = {name: entry.reason for entry in TABLE for name in entry.names}
        print("\n  allowed: " + "; ".join(f"{name} ({reasons[name]})" for name in sorted(self.allowed)))
        missed = [name for name in FAMILIES.get(ONLY_FAMILY, COMMANDS) if not self.compared[name] and name not in skipped]
        total, differing = sum(self.compared.values()), sum(self.differing.values())
        print(f"\n  {total} compared, {differing} differing, {sum(self.allowed.values())} allowed")
        if differing:
            print("  differing: " + " ".join(name for name in names if self.differing[name]))
        if missed:
            print("  never compared: " + " ".join(missed))
        return not differing and not missed


def brief(reply):
    return repr(reply) if len(reply) < 400 else f"{reply[:300]!r}... ({len(reply)} bytes)"


class Episode:
    """A few requests to both servers, each by a connection of its own."""

    def __init__(self, seed, number, names, reference):
        self.seed, self.number, self.reference = seed, number, reference
        self.random = random.Random(f"{seed}/{number}")
        self.protocol = self.random.choice([2, 3])
        self.pipelined = self.random.random() < 0.5
        self.relative = self.random.random() < 0.5
        self.is_standalone = (seed + number) % 2 == 0
        self.names = names
        self.before = []
        self.token = 0
        self.queued = []
        self.previous = None
        is_one_family = self.random.random() < ONE_FAMILY_SHARE
        kind = ONLY_FAMILY or (self.random.choice(list(FAMILIES)) if is_one_family else None)
        self.family = [name for name in FAMILIES.get(kind, []) if name in names.compared]
        self.requests = initial_keys(self.random, names.available, kind)
        if self.random.random() < SECOND_DATABASE_SHARE:
            self.requests += [exactly("select", self.random.choice(DATABASES)), *initial_keys(self.random, names.available)]
        for _ in range(self.random.randint(1, EPISODE_MAX)):
            self.requests += self.next()

    def __str__(self):
        return (
            f"{self.reference}, seed {self.seed}, episode {self.number}, RESP{self.protocol}, "
            f"{'pipelined' if self.pipelined else 'one by one'}, {'one core' if self.is_standalone else 'all cores'}"
        )

    def next(self):
        if self.random.random() < STRANGE_SHARE and not self.reference.is_newer:
            return [strange(self.random)]
        each = self.command()
        if each.name == "multi" or self.random.random() < TRANSACTION_SHARE:
            return self.transaction()
        return with_context(each)

    def command(self):
        name = self.random.choice(self.family) if self.family else self.names.next(self.is_standalone)
        return self.request(name)

    def request(self, name):
        while True:
            each = request(self.random, self.relative, name, self.names.available)
            if is_comparable(each, self.reference.version):
                return each

    def commands(self, most):
        """Returns random requests that have exactly one reply, also inside a transaction."""
        chosen = [self.command() for _ in range(self.random.randint(0, most))]
        # The dht runs HELLO after the data commands of its transaction, so their replies keep the old protocol.
        # FUNCTION STATS also runs late, so it would count libraries that the transaction loads after it.
        late = ("hello", "function|stats")
        return [each for one in chosen if one.how == "one" and one.name not in late for each in with_context(one)]

    def transaction(self):
        """Returns a transaction. Commands between WATCH and MULTI may change a watched key."""
        watch = [self.request("watch"), *self.commands(2)] if self.random.random() < 0.4 else []
        end = self.request(self.random.choice(["exec"] * 10 + ["discard", "reset"]))
        # The last DISCARD ends the transaction if `end` is malformed.
        return [*watch, self.request("multi"), *self.commands(TRANSACTION_MAX), end, exactly("discard")]

    def run(self, redis, dht, report):
        with Wire(redis.resp) as theirs, Wire(dht.resp) as ours:
            self.clean(theirs)
            self.clean(ours)
            for batch in self.batches():
                answers = [self.answers(wire, batch) for wire in (theirs, ours)]
                for each, *replies in zip(batch, *answers):
                    report.made += 1
                    if not self.compare(report, each, *replies, theirs):
                        return
                    self.before.append(each.shown)
                if batch[0].how == "closing":
                    return
            self.compare_tables(theirs, ours, report)

    def compare(self, report, each, theirs, ours, redis):
        """Compares two replies. The elements of a reply to EXEC are judged as replies to the queued commands."""
        if theirs == b"+QUEUED\r\n":
            self.queued.append(each)
        elif each.name == "multi" and theirs == b"+OK\r\n":
            self.queued = []
        elif each.name == "exec" and theirs.startswith(b"*%d\r\n" % len(self.queued)):
            heads = [reply.partition(b"\n")[0] for reply in (theirs, ours)]
            if heads[0] == heads[1]:
                report.add(self, each, *heads, redis)
                return all(self.compare(report, *one, redis) for one in zip(self.queued, elements(theirs), elements(ours)))
        previous, self.previous = self.previous, theirs
        return report.add(self, each, theirs, ours, redis, previous)

    def clean(self, wire):
        """As new. The answers are not compared: the same commands are, among the others."""
        for words in (
            ["FLUSHALL"],
            ["FUNCTION", "FLUSH"],
            ["CONFIG", "SET", "maxmemory", "0"],
            ["CONFIG", "SET", "maxmemory-policy", "noeviction"],
            ["HELLO", self.protocol],
        ):
            wire.ask(*words)

    def batches(self):
        """Requests that are sent at once: one, or in a pipeline all up to one that wants to be alone."""
        batch = []
        for each in self.requests:
            if each.how == "one" and self.pipelined:
                batch.append(each)
                continue
            if batch:
                yield batch
                batch = []
            yield [each]
        if batch:
            yield batch

    def answers(self, wire, batch):
        """As many answers as the batch has requests, whatever the server does."""
        how, answers = batch[0].how, []
        try:
            if how == "scan":
                return [whole_iteration(wire, batch[0].options)]
            self.token += 1
            token = b"end-%d" % self.token
            end = b"$%d\r\n%b\r\n" % (len(token), token)
            wire_bytes = b"".join(each.wire for each in batch)
            if how == "closing":
                wire.send(wire_bytes)
                return [wire.until_closed()]
            if how != "several":
                self.send(wire, wire_bytes)
                for _ in batch:
                    answers.append(wire.reply())
                return answers
            self.send(wire, wire_bytes + encoded([b"ECHO", token]))
            while (reply := wire.reply()) != end:
                answers.append(reply)
        except Closed as closed:
            answers.append(f"(closed: {closed})".encode())
        if how == "several":
            return [b"".join(answers)]
        return answers + [b"(no reply)"] * (len(batch) - len(answers))

    def send(self, wire, data):
        """In up to three pieces, cut anywhere, when pipelined."""
        pieces = random.Random(f"{self.seed}/{self.number}/{self.token}")
        cuts = sorted(pieces.randint(0, len(data)) for _ in range(2 if self.pipelined else 0))
        for start, end in zip([0, *cuts], [*cuts, len(data)]):
            wire.send(data[start:end])

    def compare_tables(self, theirs, ours, report):
        """What the episode has left in each database: an answer may be right and its effect wrong."""
        for database in DATABASES:
            keys = self.compare_all([exactly("select", database), exactly("keys", b"*")], theirs, ours, report)
            if keys is None:
                return
            left = [each for key in decoded(keys) for each in self.reads(key, theirs)]
            if left and self.compare_all(left, theirs, ours, report) is None:
                return

    def reads(self, key, redis):
        """Returns requests that read everything about a key."""
        reads = [exactly("type", key), exactly("pexpiretime", key)]
        kind = decoded(redis.ask("TYPE", key))
        if kind == b"list":
            return [*reads, exactly("lrange", key, b"0", b"-1")]
        if kind == b"string":
            return [*reads, exactly("get", key)]
        for family in MORE_FAMILIES.values():
            if kind == family.type_name:
                return reads + [each for words in family.read(key, redis) for each in with_context(exactly(*words))]
        if "hpexpiretime" in self.names.available:
            fields = decoded(redis.ask("HKEYS", key))
            reads.append(exactly("hpexpiretime", key, b"FIELDS", b"%d" % len(fields), *fields))
        return reads + with_context(exactly("hgetall", key))

    def compare_all(self, batch, theirs, ours, report):
        """Returns the reference's last reply, or `None` if any reply differs."""
        replies = zip(batch, self.answers(theirs, batch), self.answers(ours, batch))
        return self.previous if all(self.compare(report, *each, theirs) for each in replies) else None


def whole_iteration(wire, options):
    """Every key that SCAN gives from 0 until 0, once and in order: cursors and order are the server's own."""
    cursor, keys = b"0", set()
    for _ in range(SCAN_ROUNDS_MAX):
        reply = wire.ask(b"SCAN", cursor, *options)
        value = decoded(reply)
        if isinstance(value, Error):
            return reply
        cursor = value[0]
        keys.update(value[1])
        if cursor == b"0":
            return repr(sorted(keys)).encode()
    return b"(never came to an end)"


class Names:
    """Every compared command in turn, in an order that the seed chooses. Commands on data come twice as often."""

    def __init__(self, seed, available, compared):
        self.random = random.Random(f"{seed}/names")
        self.available, self.compared = available, compared
        self.left = {False: [], True: []}
        self.rounds = 0

    def next(self, is_standalone):
        left = self.left[is_standalone]
        if not left:
            left += [name for name in self.compared if is_standalone or not name.startswith(CLUSTER_COMMANDS)]
            left += [name for name in self.compared if name in DATA]
            self.random.shuffle(left)
        self.rounds += is_standalone and len(left) == 1
        return left.pop()

    def are_covered(self, report):
        """Whether every command has been drawn and compared. A transaction may drop a drawn command, so this can take several rounds."""
        return self.rounds >= ROUNDS_MAX or (self.rounds > 0 and all(report.compared[name] for name in self.compared))


def compare(reference, dhts, seeds, report, covered):
    """Compares the commands for which this server is a reference, and adds them to `covered`. Returns the differences
    between the command tables."""
    requests = int(os.environ.get("RINGWISE_REQUESTS", REQUESTS))
    with Redis(reference.program, **LIMITS) as redis, Wire(redis.resp) as theirs:
        listed = command_table.listed(theirs)
        available = [name for name in COMMANDS if FORMS.get(name, name) in listed]
        new = [name for name in available if name not in covered]
        compared = new if reference.is_newer else available
        print(f"  {reference}: {len(compared)} commands")
        # Fewer requests suffice for a few commands, or for commands that were compared with another server.
        requests = requests if len(new) > FEW_COMMANDS else requests // 3
        for seed in seeds if compared else []:
            names, number, end = Names(seed, available, compared), 0, report.made + requests
            # The first seed goes on until it has covered every command, so that no run leaves one out.
            while report.made < end or (seed == seeds[0] and not ONLY_FAMILY and not names.are_covered(report)):
                episode = Episode(seed, number, names, reference)
                episode.run(redis, dhts[episode.is_standalone], report)
                number += 1
        covered.update(new)
        with Wire(dhts[False].resp) as ours:
            names = set(new) & listed & command_table.listed(ours)
            return list(command_table.differences(theirs, ours, names, reference.version))


@pytest.mark.parametrize("count", [SEEDS, pytest.param(EXTENDED_SEEDS, marks=pytest.mark.extended)])
def test_random_requests_get_the_same_replies(count, full):
    seeds = selected_seeds(FULL_SEEDS if full else count)
    servers, unavailable = references()
    report, covered, problems = Report(), set(), []
    one_core = Server("--cores", str(min(os.sched_getaffinity(0))), *QUIET)
    with Server(*QUIET) as default, one_core as standalone:
        with Wire(default.resp) as wire:
            unknown = command_table.listed(wire) - set(COMMANDS)
        ungenerated = sorted(name for name in unknown if name.partition("|")[0] not in OWN_COMMANDS)
        problems += [f"{name} is in COMMAND LIST, but no requests are generated for it" for name in ungenerated]
        for reference in servers:
            problems += compare(reference, {False: default, True: standalone}, seeds, report, covered)
    skipped = sorted(set(COMMANDS) - covered) if unavailable else []
    is_equal = report.print(skipped)
    assert not problems, "\n".join(problems)
    assert is_equal, "replies differ, or a command was never compared; see the captured output"
    if unavailable:
        pytest.skip(f"{'; '.join(unavailable)}; not compared: {', '.join(skipped)}")
