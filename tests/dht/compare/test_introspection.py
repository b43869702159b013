"""Compares counters and other details of the server's own commands with those of Redis 8.8."""

from support.redis_server import Redis
from support.resp import Wire, decoded
from support.waiting import until

from dht.replicaof import info
from dht.server import Server


def observations(address):
    with Wire(address) as wire:
        for key in "abcd":
            wire.ask("SET", key, 1)
        before, after = (
            dict(field.split(b"=") for field in decoded(wire.ask("CLIENT", "INFO")).split()) for _ in range(2)
        )
        yield before[b"cmd"], before[b"tot-net-out"]
        yield [int(after[name]) - int(before[name]) for name in (b"tot-net-in", b"tot-cmds")]
        yield decoded(wire.ask("LATENCY", "HISTOGRAM", "set"))[1][:2]
        yield decoded(wire.ask("LATENCY", "HISTOGRAM", "client"))[0]

        wire.ask("PEXPIRE", "a", 20)
        until(lambda: info(address, "stats")["expired_keys_active"] == "1", "the key to expire")
        wire.ask("FLUSHALL")
        until(lambda: info(address, "memory")["lazyfree_pending_objects"] == "0", "the keys to be freed")
        yield info(address, "memory")["lazyfreed_objects"]

        yield wire.ask("CONFIG", "SET", "port", address[1])
        yield wire.ask("CONFIG", "SET", "daemonize", "yes")
        yield wire.ask("COMMAND", "GETKEYS", "ZUNIONSTORE", "result", 3, "a")
        yield wire.ask("EVAL", "return redis.pcall('CLUSTER', 'RESET')", 0)
        wire.ask("EVAL", "redis.call('SELECT', 99)", 0)
        yield info(address, "errorstats")
        wire.ask("EVAL_RO", "redis.call('INCR', 'a')", 1, "a")
        yield info(address, "commandstats")["cmdstat_incr"]


def test_a_spread_node_reports_the_same_as_redis(redis_8_8):
    with Redis(redis_8_8) as redis, Server("--spread", "always") as dht:
        assert list(observations(dht.resp)) == list(observations(redis.resp))
