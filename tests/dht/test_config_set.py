"""CONFIG SET accepts the harmless settings of Redis, and answers as Redis does."""

import pytest
from support.redis_server import Redis
from support.resp import Wire, decoded

from dht.server import Server

WARNING = "ignored these settings, which have no effect here: "
ORDINARY = {
    "activedefrag": "no",
    "activerehashing": "NO",
    "aof-use-rdb-preamble": "no",
    "auto-aof-rewrite-min-size": "1gb",
    "client-query-buffer-limit": "64mb",
    "cluster-node-timeout": "5000",
    "HZ": "100",
    "latency-tracking": "no",
    "lazyfree-lazy-eviction": "yes",
    "lfu-log-factor": "5",
    "loglevel": "Warning",
    "maxmemory-samples": "10",
    "no-appendfsync-on-rewrite": "yes",
    "repl-backlog-size": "16mb",
    "repl-diskless-load": "swapdb",
    "replica-announce-ip": "example.com",
    "slave-priority": "0",
    "tcp-keepalive": "60",
}
REFUSED = [
    "hz many",
    "hz -1",
    "hz 1 HZ 2",
    "hz 1 nosuch 2",
    "hz 1 maxmemory much",
    "maxmemory 1gb lazyfree-lazy-expire perhaps",
    "repl-backlog-size 0",
    "repl-backlog-size 1xb",
    "sanitize-dump-payload perhaps",
    "active-expire-effort 11",
    "tcp-backlog 511",
    "io-threads 4",
    "Supervised no",
    "rdbchecksum no",
]


def get(wire, *patterns):
    reply = [word.decode() for word in decoded(wire.ask("CONFIG", "GET", *patterns))]
    assert len(set(reply[::2])) == len(reply[::2]), reply
    return dict(zip(reply[::2], reply[1::2], strict=True))


def observations(address):
    with Wire(address) as wire:
        for line in REFUSED:
            yield line, wire.ask("CONFIG", "SET", *line.split()), get(wire, "hz", "maxmemory")
        for name, value in ORDINARY.items():
            yield get(wire, name), wire.ask("CONFIG", "SET", name, value), get(wire, name)
        yield wire.ask("CONFIG", "SET", "lfu-decay-time", 2, "maxmemory", "1gb")
        yield get(wire, "lazyfree-*", "lfu-*", "lfu-decay-time", "maxmemory", "replica-priority")


def test_replies_equal_those_of_redis():
    with Redis() as redis, Server() as dht:
        assert list(observations(dht.resp)) == list(observations(redis.resp))
        warned = {name for name in ORDINARY if f"{WARNING}{name.lower()}\n" in dht.log()}
        assert set(ORDINARY) - warned == {"auto-aof-rewrite-min-size", "repl-backlog-size"}


def test_the_defaults_are_those_of_redis_and_can_be_set():
    with Redis() as redis, Server() as dht, Wire(redis.resp) as theirs, Wire(dht.resp) as ours:
        expected = get(theirs, "active*", "aof-*", "lazyfree-*", "oom-*", "repl-*", "tls-session-*")
        del expected["repl-ping-slave-period"], expected["aof-disable-auto-gc"]
        assert get(ours, *expected) == expected
        assert ours.ask("CONFIG", "SET", *(word for pair in expected.items() for word in pair)) == b"+OK\r\n"


def test_the_configuration_and_config_set_share_the_warning_and_the_values(tmp_path):
    (tmp_path / "redis.conf").write_text("hz 20\nlfu-log-factor invalid\ntcp-keepalive 7\ntls-key-file-pass secret\n")
    with Server("--config", tmp_path / "redis.conf", "--log-level", "warn", "--spread", "always") as dht:
        assert f"{WARNING}hz, lfu-log-factor" in dht.log()
        with Wire(dht.resp) as wire:
            expected = {"hz": "20", "lfu-log-factor": "10", "tcp-keepalive": "7", "loglevel": "warning"}
            assert get(wire, *expected, "tls-key-file-pass") == expected
            for _ in range(2):
                wire.ask("CONFIG", "SET", "hz", 30, "timeout", 0, "set-max-intset-entries", 1)
        assert dht.log().count(f"CONFIG SET: {WARNING}hz, set-max-intset-entries\n") == 1
        for address in [dht.resp] * 4:
            with Wire(address) as wire:
                assert get(wire, "hz") == {"hz": "30"}


@pytest.mark.parametrize(
    "line",
    [
        "appendfsync always",
        "bind 0.0.0.0",
        "enable-debug-command yes",
        "import-mode yes",
        "min-replicas-to-write 1",
        "min-slaves-to-write 1",
        "protected-mode no",
        "shutdown-on-sigterm save",
        "stop-writes-on-bgsave-error yes",
        "tls-auth-clients-user CN",
        "tls-ciphersuites TLS_AES_256_GCM_SHA384",
    ],
)
def test_a_setting_of_durability_or_access_is_never_ignored(line, server):
    with Wire(server.resp) as wire:
        assert wire.ask("CONFIG", "SET", "hz", 20, *line.split()).startswith(b"-ERR CONFIG SET failed")
        assert get(wire, "hz") == {"hz": "10"}
