"""Runs scenarios with several connections against Redis 7.4 and a dht on all cores, and compares the replies byte for byte.

Each step of a scenario begins with the letter of a connection, followed by a symbol for the action:

    a: REQUEST  sends a request and reads its reply
    a& REQUEST  sends a request that must block
    a?          reads the reply to the request that has blocked
    a!          closes the blocked connection
    a#          reads the INFO fields about blocked clients

The keys $x, $y and $z get new names in each round, so that the cores that own them vary. $a is the ID of client a.
"""

import contextlib
import re
import shlex
import string

import pytest
from support.resp import Wire, decoded, encoded
from support.waiting import until

ROUNDS = 8
CLIENTS = "abcd"
INFO_FIELDS = re.compile(rb"(?:blocked_clients|clients_in_timeout_table|total_blocking_keys\w*):\d+")
SCENARIOS = [
    # Clients are served in the order in which they blocked. A client can be woken by a write to any of the keys that it
    # waits for.
    "a& BLPOP $x $y 0; b& BRPOP $y $z 100; c& BLPOP $y 0; d#; d: RPUSH $y 1 2; a?; b?; d#; d: LPUSH $y 3 4; c?",
    "a& BLMPOP 0 2 $x $y RIGHT COUNT 2; b& BLMPOP 0 1 $y LEFT COUNT 9; d: RPUSH $y 1 2 3 4 5; a?; b?",
    "a& BZPOPMIN $x $y 0; b& BZPOPMAX $y 0; c& BZMPOP 0 2 $z $y MIN COUNT 5; d: ZADD $y 1 p 2.5 q 3 r 4 s; a?; b?; c?",
    # Moving an element to another list wakes the clients that wait for that list.
    "a& BLMOVE $x $y LEFT RIGHT 0; b& BRPOPLPUSH $y $z 0; c& BLPOP $z 0; d: RPUSH $x 1 2; a?; b?; c?",
    "d: SET $y text; a& BLMOVE $x $y LEFT LEFT 0; b& BLPOP $x 0; d: RPUSH $x 1; a?; b?",
    "a& BRPOPLPUSH $x $x 0; b& BRPOPLPUSH $x $y 0; d: RPUSH $x 1; a?; b?",
    # A blocked client sees only the final state of a transaction or a script. A value of another type does not wake it.
    "a& BLPOP $x 0; d: MULTI; d: RPUSH $x 1; d: DEL $x; d: EXEC; d: SET $x text; d#; d: DEL $x; d: RPUSH $x 2; a?",
    "a& BLPOP $x 0; b& BLPOP $y 0; d: MULTI; d: RPUSH $x 1 2; d: LMOVE $x $y LEFT LEFT; d: LLEN $x; d: EXEC; a?; b?",
    "a& BLPOP $x 0; d: EVAL \"redis.call('rpush', ARGV[1], 1, 2) return redis.call('lpop', ARGV[1])\" 0 $x; a?",
    "a& BLPOP $x 0; b& BZPOPMIN $x 0; d: ZADD $x 1 p; b?; d: RPUSH $x 1; a?",
    # A client also wakes if its key is created by a command such as RENAME, COPY or SWAPDB.
    "a& BLPOP $x 0; d: RPUSH $y 1 2; d: RENAME $y $x; a?; a& BLPOP $z 0; d: SORT $x STORE $z; a?",
    "a& BZPOPMAX $x 0; d: ZADD $y 1 p 2 q; d: ZUNIONSTORE $x 1 $y; a?; a& BZPOPMIN $z 0; d: COPY $y $z; a?",
    "a& BLPOP $x 0; d: SELECT 1; d: RPUSH $x 1; d#; d: SWAPDB 0 1; a?; a& BLPOP $y 0; d: RPUSH $y 2; d: MOVE $y 0; a?",
    "b: WATCH $y; a& BLMOVE $x $y LEFT LEFT 0; d: RPUSH $x 1; a?; b: MULTI; b: PING; b: EXEC",
    # No element is popped for a client that has disconnected or has been unblocked.
    "a& BLPOP $x $y 0; b& BLPOP $y 0; a!; d: RPUSH $y 1 2; b?; d#",
    "a& BLPOP $x $y 0; d: CLIENT UNBLOCK $a; a?; a& BLMOVE $x $y LEFT LEFT 0; d: CLIENT UNBLOCK $a ERROR; a?; d: RPUSH $x 1",
    # Streams.
    "d: XADD $x 1 f v; a& XREAD BLOCK 0 STREAMS $x $y $$ $$; b& XREAD BLOCK 0 STREAMS $x 2; d: XADD $x 2 f v; a?; d: XADD $x 3 f v; b?",
    (
        "d: XGROUP CREATE $x g 0 MKSTREAM; a& XREADGROUP GROUP g p BLOCK 0 STREAMS $x >; b& XREADGROUP GROUP g q BLOCK 0 STREAMS $x >; "
        "d#; d: XADD $x 1 f v; a?; d: XPENDING $x g; d: XGROUP DESTROY $x g; b?"
    ),
    "d: XGROUP CREATE $x g 0 MKSTREAM; a& XREADGROUP GROUP g p BLOCK 0 STREAMS $x >; d: SET $x text; a?",
    "d: XGROUP CREATE $x g 0 MKSTREAM; a& XREADGROUP GROUP g p BLOCK 0 STREAMS $x >; d: FLUSHALL; a?",
    # WAIT and WAITAOF.
    "a& WAIT 1 0; b& WAITAOF 0 1 100000; d#; d: CLIENT UNBLOCK $a; a?; d: CLIENT UNBLOCK $b; b?; a& WAIT 1 0; a!; d#",
    "a& WAIT 1 0; d: CLIENT UNBLOCK $a ERROR; a?; a: MULTI; a: WAIT 1 0; a: WAITAOF 0 1 0; a: EXEC",
    # CLIENT PAUSE.
    (
        "d: CLIENT PAUSE 100000 WRITE; a& SET $x 1; b& EVAL 'return 1' 0; c: GET $x; c: SET $x; c: EVAL_RO 'return 2' 0; d#; "
        "d: CLIENT UNPAUSE; a?; b?"
    ),
    "a: MULTI; a: INCR $x; d: CLIENT PAUSE 100000 WRITE; a& EXEC; b& SET $y 1; b!; d: CLIENT UNPAUSE; a?",
    # A key that expires during the pause is not deleted yet, but commands must treat it as missing. WAIT lets the time
    # pass, and KEYS makes every core read the clock.
    (
        "a: SADD $x m; a: ZADD $y 1 m; a: PEXPIRE $x 30; a: PEXPIRE $y 30; d: CLIENT PAUSE 100000 WRITE; a: WAIT 1 60; "
        "a: KEYS none; a: SUNION $x $y; a: SINTER $x $x; a: SDIFF $x $z; a: ZUNION 2 $x $y; a: ZINTERCARD 2 $x $y; "
        "d: CLIENT UNPAUSE"
    ),
]


def blocked_clients(wire):
    return int(re.search(rb"blocked_clients:(\d+)", wire.ask("INFO", "clients"))[1])


def run(address, scenario, round_number):
    """Yields each step with its result, and then the contents of the keys."""
    keys = {name: f"{name}:{round_number}" for name in "xyz"}
    with contextlib.ExitStack() as stack:
        observer = stack.enter_context(Wire(address))
        observer.ask("FLUSHALL")
        wires = {name: stack.enter_context(Wire(address)) for name in CLIENTS}
        for wire in wires.values():
            wire.ask("HELLO", 2 + round_number % 2)
        ids = {name: decoded(wire.ask("CLIENT", "ID")) for name, wire in wires.items()}
        for step in scenario.split("; "):
            words = shlex.split(string.Template(step[2:]).substitute(keys | ids))
            yield step, execute(step[1], wires[step[0]], words, observer)
        for key in keys.values():
            yield f"the key {key}", [observer.ask("LRANGE", key, 0, -1), observer.ask("ZRANGE", key, 0, -1)]


def execute(action, wire, words, observer):
    if action == ":":
        return wire.ask(*words)
    if action == "?":
        return wire.reply()
    if action == "#":
        return sorted(INFO_FIELDS.findall(wire.ask("INFO", "clients")))
    before = blocked_clients(observer)
    if action == "&":
        wire.send(encoded([word.encode() for word in words]))
    else:
        wire.socket.close()
    count = before + (1 if action == "&" else -1)
    return until(lambda: blocked_clients(observer) == count, f"{count} blocked clients", ignoring=())


@pytest.mark.parametrize("scenario", SCENARIOS, ids=range(len(SCENARIOS)))
def test_blocked_clients_receive_the_same_replies(scenario, compare):
    compare(run, scenario, ROUNDS)
