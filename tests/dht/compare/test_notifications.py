"""Compares the keyspace notifications and the invalidations of a dht on all cores with those of Redis 7.4, byte for byte."""

import contextlib
import shlex
import string

import pytest
from support.redis_server import Redis
from support.resp import Wire, decoded, encoded

ROUNDS = 6
# The keys $x, $y and $z get new names in each round, so that the cores that own them vary.
WRITES = [
    "GET $x; SET $x 1; SET $x 2 NX; SET $x 2 EX 100; SETEX $y 100 1; GETSET $z 1; MSET $x 1 $y 2; MSETNX $x 1; DEL $x $y",
    "INCR $x; DECRBY $x 2; INCRBYFLOAT $x 1.5; APPEND $y a; SETRANGE $z 1 a; SETRANGE $z 1 ''; GETDEL $z; GETDEL $z",
    "SET $x 1; EXPIRE $x 100; PERSIST $x; PERSIST $x; GETEX $x EX 100; GETEX $x PERSIST; EXPIRE $x -1; EXPIRE $x 1",
    "SET $x 1; RENAME $x $y; RENAME $y $y; COPY $y $x; COPY $y $x REPLACE; RENAMENX $x $y; MOVE $x 1; UNLINK $y",
    "SETBIT $x 1 1; SETBIT $x 1 1; BITFIELD $x SET u8 0 3; BITOP NOT $y $x; BITOP AND $y $x $x; BITOP OR $y $z",
    "PFADD $x a; PFADD $x a; PFCOUNT $x; PFMERGE $y $x",
    "RPUSH $x 1 2 3 4; LPUSHX $y 1; LSET $x 0 5; LINSERT $x AFTER 5 6; LREM $x 0 6; LREM $x 0 6; LTRIM $x 0 -1",
    "LPUSH $x 1 2 3; LPOP $x 0; RPOP $x; RPOPLPUSH $x $x; LMOVE $x $y LEFT RIGHT; BLPOP $x 0; LMPOP 1 $y RIGHT",
    "RPUSH $x 2 1; SORT $x STORE $y; SORT $x STORE $y; SORT $z STORE $y; LTRIM $x 1 0; LTRIM $x 1 0",
    "HSET $x a 1 b 2; HSETNX $x a 1; HSETNX $x c 1; HINCRBY $x a 1; HINCRBYFLOAT $x a 1; HDEL $x d; HDEL $x a b c",
    "HSET $x a 1; HEXPIRE $x 100 FIELDS 1 a; HPERSIST $x FIELDS 1 a; HPERSIST $x FIELDS 1 a; HEXPIRE $x 0 FIELDS 1 a",
    "SADD $x 1 2; SADD $x 1; SMOVE $x $y 1; SUNIONSTORE $z $x $y; SDIFFSTORE $z $x $y; SINTERSTORE $z $x $y",
    "SADD $x 1 2; SREM $x 3; SREM $x 2; SPOP $x 0; SPOP $x; SADD $x 1; SPOP $x 5; SPOP $x 5",
    "ZADD $x 1 a 2 b 3 c 4 d; ZADD $x 1 a; ZINCRBY $x 1 a; ZREM $x a; ZPOPMIN $x; BZPOPMAX $x 0; ZMPOP 1 $x MIN",
    "ZADD $x 1 a 2 b; ZUNIONSTORE $y 1 $x; ZINTERSTORE $y 1 $x; ZRANGESTORE $z $x 0 0; ZDIFFSTORE $y 2 $x $x",
    "ZADD $x 0 a 0 b 0 c; ZREMRANGEBYRANK $x 0 0; ZREMRANGEBYLEX $x - [b; ZREMRANGEBYSCORE $x 1 2; ZREMRANGEBYSCORE $x 0 0",
    "GEOADD $x 1 1 a; GEOSEARCHSTORE $y $x FROMMEMBER a BYRADIUS 1 m; GEORADIUS $x 1 1 1 km STORE $y",
    "XADD $x 1 f v; XADD $x MAXLEN 1 2 f v; XTRIM $x MAXLEN 1; XDEL $x 2; XDEL $x 2; XSETID $x 5",
    (
        "XGROUP CREATE $x g 0 MKSTREAM; XGROUP CREATECONSUMER $x g a; XREADGROUP GROUP g b STREAMS $x >; "
        "XAUTOCLAIM $x g c 0 0; XGROUP SETID $x g 1; XGROUP DELCONSUMER $x g a; XGROUP DESTROY $x g"
    ),
    "MULTI; SET $x 1; LPUSH $y 1; DEL $x $y; EXEC; EVAL \"redis.call('incr', KEYS[1]) redis.call('incr', ARGV[1])\" 1 $x $y",
]
# Each step begins with the letter of a connection. Connection r subscribes to invalidations, and $r is its ID.
TRACKING = [
    "a CLIENT TRACKING ON; a MGET $x $y; b SET $x 1; b SET $x 2; a SET $y 1; a GET $z; b FLUSHALL; b SET $z 1",
    "a CLIENT TRACKING ON REDIRECT $r NOLOOP; a MGET $x $y; a SET $x 1; b RENAME $x $y; b FLUSHDB; a CLIENT TRACKING OFF",
    "a CLIENT TRACKING ON REDIRECT $r; a MULTI; a TTL $x; a HGET $y f; a EXEC; b INCR $x; b HSET $y f v",
    "a CLIENT TRACKING ON; a EVAL \"redis.call('get', ARGV[1])\" 1 $x $y; b SET $x 1; b SET $y 1; a GET $x; a RESET; b DEL $x",
    "a CLIENT TRACKING ON OPTIN; a GET $x; a CLIENT CACHING YES; a CLIENT TRACKINGINFO; a GET $y; a GET $z; b MSET $x 1 $y 1 $z 1",
    "a CLIENT TRACKING ON OPTIN; a CLIENT CACHING YES; a MULTI; a PTTL $x; a GET $y; a EXEC; b SET $y 1; b SET $x 1",
    "a CLIENT TRACKING ON OPTOUT; a CLIENT CACHING NO; a GET $x; a GET $y; b MSET $x 1 $y 1; a CLIENT CACHING YES",
    "a CLIENT TRACKING ON BCAST PREFIX x PREFIX y NOLOOP; b MSET $x 1 x 2 $y 1 $z 1; a SET $x 2; a CLIENT TRACKINGINFO",
    "a CLIENT TRACKING ON BCAST REDIRECT $r; b MSET $x 1 $y 1; a CLIENT TRACKING ON BCAST PREFIX x; a CLIENT TRACKING ON",
    (
        "a CLIENT TRACKING ON PREFIX x; a CLIENT TRACKING ON BCAST OPTIN; a CLIENT TRACKING ON OPTIN OPTOUT; "
        "a CLIENT TRACKING ON REDIRECT 99999999; a CLIENT TRACKING ON REDIRECT $r REDIRECT $r; a CLIENT TRACKING ON PREFIX; "
        "a CLIENT TRACKING ON BCAST PREFIX x PREFIX xy; a CLIENT TRACKING ON OPTIN; a CLIENT TRACKING ON OPTOUT; a CLIENT GETREDIR"
    ),
]
MARK = b"end of step"


def messages_until_mark(wire):
    messages = []
    while MARK not in (message := wire.reply()):
        messages.append(message)
    return messages


def pending_messages(wire):
    """Sends a PING, and returns the push messages that arrive before its reply."""
    wire.send(encoded([b"PING", MARK]))
    return messages_until_mark(wire)


def words_of(step, number, **more):
    names = {name: f"{name}:{number}" for name in "xyz"}
    return [word.encode() for word in shlex.split(string.Template(step).substitute(names | more))]


def notifications(address, scenario, number, classes="KEAnm"):
    """Yields each request with the notifications that it has caused."""
    with Wire(address) as writer, Wire(address) as subscriber:
        writer.ask("FLUSHALL")
        writer.ask("CONFIG", "SET", "notify-keyspace-events", classes)
        subscriber.ask("PSUBSCRIBE", "__key*")
        for step in scenario.split("; "):
            writer.ask(*words_of(step, number))
            yield step, pending_messages(subscriber)


def invalidations(address, scenario, number):
    """Yields each step with its reply and the invalidations that it has caused."""
    with contextlib.ExitStack() as stack:
        wires = {name: stack.enter_context(Wire(address)) for name in "abr"}
        wires["b"].ask("FLUSHALL")
        # Connections a and r must use the same RESP version. After a flush, Redis sends a null to r, but encodes it in
        # the RESP version of a, the tracking client.
        for name in "ar":
            wires[name].ask("HELLO", 2 + number % 2 if "$r" in scenario else 3)
        target = decoded(wires["r"].ask("CLIENT", "ID"))
        wires["r"].ask("SUBSCRIBE", "__redis__:invalidate")
        for step in scenario.split("; "):
            reply = wires[step[0]].ask(*words_of(step[2:], number, r=target))
            # Do not collect messages after these steps. Collecting sends a PING, which would be queued inside a
            # transaction. The PING would also use up CLIENT CACHING, which applies only to the next command.
            if "CLIENT" in step or "MULTI" in step or reply == b"+QUEUED\r\n":
                yield step, reply
            else:
                yield step, [reply, pending_messages(wires["a"]), pending_messages(wires["r"])]


@pytest.mark.parametrize("scenario", WRITES, ids=range(len(WRITES)))
def test_writes_cause_the_same_notifications(scenario, compare):
    compare(notifications, scenario, ROUNDS)


def test_replaced_values_cause_the_same_notifications(redis_8_8, server):
    replacements = (
        "SADD $x a; SET $y 1; SUNIONSTORE $y $x; SET $y 2; INCR $y; COPY $x $y REPLACE; RENAME $x $y; SET $x 1; "
        "BITOP NOT $y $x; MSET $x 1 $z 2; EVAL \"redis.call('RESTORE', '$y', 0, redis.call('DUMP', '$x'), 'REPLACE')\" 0"
    )
    with Redis(redis_8_8) as redis:
        for scenario, classes in [(replacements, "EAoc"), *((scenario, "Eoc") for scenario in WRITES)]:
            expected, found = (list(notifications(each.resp, scenario, 0, classes)) for each in (redis, server))
            assert found == expected


@pytest.mark.parametrize("scenario", TRACKING, ids=range(len(TRACKING)))
def test_tracking_clients_receive_the_same_invalidations(scenario, compare):
    compare(invalidations, scenario, ROUNDS)
