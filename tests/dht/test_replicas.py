"""Tests dht as the primary of Redis, Valkey and dht: synchronizations, acknowledgements, limits and refusals."""

import contextlib
import signal
import threading
from collections.abc import Iterator

import pytest
from support.certificates import Authority
from support.ports import claim
from support.processes import freeze
from support.programs import DHT
from support.redis_server import Redis
from support.resp import Closed, Error, Wire, decoded, encoded
from support.timeouts import STABLE_ELECTIONS
from support.waiting import until, until_steady

from dht.cluster.replicas import Cluster, ask
from dht.contents import ask_all
from dht.replicaof import Address, await_error, await_same_offset, follow, info
from dht.server import Server
from dht.workload import FUTURE_MS, check_same, run

VALUE = "v" * 100_000


@contextlib.contextmanager
def replica_of(primary: Address, program: str | None = None, **options: object) -> Iterator[Redis]:
    with Redis(program, hz=100, **options) as redis:
        follow(redis.resp, primary)
        yield redis


@contextlib.contextmanager
def frozen(process) -> Iterator[None]:
    freeze(process)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def syncs(primary: Address) -> tuple[int, int]:
    stats = info(primary, "stats")
    return int(stats["sync_full"]), int(stats["sync_partial_ok"])


def write_megabytes(address: Address, count: int) -> None:
    with Wire(address) as wire:
        for _ in range(count):
            assert ask_all(wire, [["SET", f"large {number}", VALUE] for number in range(10)]) == [b"OK"] * 10


def begin_psync(wire: Wire, *options: object) -> None:
    assert wire.ask("REPLCONF", "capa", "eof", *options) == b"+OK\r\n"
    wire.send(encoded([b"PSYNC", b"?", b"-1"]))


def test_a_configured_replica_logs_in_and_is_reported(reference, tmp_path):
    options = {"masteruser": "copy", "masterauth": "secret", "repl_diskless_load": "swapdb"}
    if "valkey" in reference.program:
        options["dual_channel_replication_enabled"] = "yes"
    with Server("--data", tmp_path) as dht, Wire(dht.resp) as wire:
        rules = ["on", ">secret", "+psync", "+replconf", "+ping"]
        ask_all(wire, [["ACL", "SETUSER", "copy", *rules], ["SELECT", 3], ["SET", "before", 1]])
        with Redis(reference.program, replicaof="{} {}".format(*dht.resp), **options) as redis:
            assert ask_all(wire, [["SET", "during", 2], ["WAIT", 1, 0]]) == [b"OK", 1]
            assert ask_all(wire, [["SET", "after", 3], ["WAIT", 1, 0]]) == [b"OK", 1]
            check_same(dht.resp, redis.resp, "the first writes")
            host, port = redis.resp
            state = info(dht.resp)
            assert state["connected_slaves"] == "1" and state["master_replid"] == info(redis.resp)["master_replid"]
            assert state["slave0"].startswith(f"ip={host},port={port},state=online,")
            assert ask(dht.resp, "ROLE")[2][0][:2] == [host.encode(), b"%d" % port]
            assert b" flags=S " in ask(dht.resp, "CLIENT", "LIST", "TYPE", "replica")
        until(lambda: info(dht.resp)["connected_slaves"] == "0", "the end of the link")


def test_info_has_the_fields_of_redis_with_and_without_a_replica(server):
    with Redis() as redis:
        fields = info(redis.resp).keys()
        assert info(server.resp).keys() == fields
        follow(redis.resp, server.resp)
        assert info(server.resp).keys() == fields | {"slave0"}


def test_only_a_user_with_the_right_is_a_replica(server):
    run(server.resp, [["ACL", "SETUSER", "copy", "on", "nopass", "~*", "+@all", "-psync"]])
    with Wire(server.resp) as wire:
        assert wire.ask("AUTH", "copy", "any") == b"+OK\r\n"
        begin_psync(wire)
        assert wire.reply().startswith(b"-NOPERM ")
        run(server.resp, [["ACL", "SETUSER", "copy", "+psync"]])
        begin_psync(wire)
        until(lambda: info(server.resp)["connected_slaves"] == "1", "the replica")
        run(server.resp, [["ACL", "DELUSER", "copy"]])
        until(lambda: info(server.resp)["connected_slaves"] == "0", "the end of the link")


def test_a_pause_holds_the_writes_of_a_replica_but_not_its_acknowledgements(server):
    with Wire(server.resp) as replica:
        begin_psync(replica)
        until(lambda: "send_bulk" in info(server.resp).get("slave0", ""), "the snapshot")
        run(server.resp, [["CLIENT", "PAUSE", 600_000, "WRITE"]])
        replica.send(b"REPLCONF ACK 1\r\nSET late 1\r\n")
        until(lambda: "online" in info(server.resp)["slave0"], "the acknowledgement")
        assert ask(server.resp, "GET", "late") is None


@pytest.mark.parametrize("durability", ["batch", "write"])
def test_a_replica_with_tls_passes_on_a_value_that_exceeds_the_backlog(tmp_path, durability):
    authority = Authority()
    pair = authority.issue("server")
    files = {"tls-cert-file": pair.cert, "tls-key-file": pair.key, "tls-ca-cert-file": authority.cert}
    port = claim()
    options = ["--data", tmp_path, "--durability", durability, "--spread", "always", "--tls-port", port]
    with (
        Server(*options, *(word for name, path in files.items() for word in (f"--{name}", path))) as dht,
        Redis(replicaof=f"127.0.0.1 {port}", tls_replication="yes", repl_diskless_sync_delay=0, **files) as redis,
    ):
        await_same_offset(redis.resp, dht.resp)
        with replica_of(redis.resp) as chained:
            run(dht.resp, [["SELECT", 2], ["SET", "large", VALUE * 30]])
            await_same_offset(chained.resp, dht.resp)
            check_same(dht.resp, chained.resp, durability)
        assert syncs(dht.resp) == (1, 0)


@pytest.mark.parametrize("change", ["FLUSHALL, SET 1 new", "MOVE 1 1, RENAME 2 3, COPY 4 5 REPLACE, SWAPDB 0 1, DEL 1"])
def test_databases_may_change_during_the_snapshot(change):
    with Server("--spread", "always") as dht, Redis(hz=100, repl_diskless_load="swapdb", key_load_delay=3000) as redis:
        run(dht.resp, [["SET", number, VALUE] for number in range(250)])
        ask(redis.resp, "REPLICAOF", *dht.resp)
        until(lambda: syncs(dht.resp) == (1, 0), "the snapshot")
        with frozen(redis.process):
            run(dht.resp, [command.split() for command in change.split(",")])
        await_same_offset(redis.resp, dht.resp)
        check_same(dht.resp, redis.resp, change)
        assert syncs(dht.resp) == (1, 0)


def test_wait_counts_only_the_replicas_that_have_the_write(server, redis_7_4):
    with (
        replica_of(server.resp) as first,
        replica_of(server.resp, redis_7_4, appendonly="yes"),
        Wire(server.resp) as wire,
    ):
        assert ask_all(wire, [["SET", "key", 1], ["WAIT", 2, 0], ["WAITAOF", 0, 1, 0]]) == [b"OK", 2, [0, 1]]
        with frozen(first.process):
            assert ask_all(wire, [["SET", "key", 2], ["WAIT", 1, 0], ["WAIT", 2, 200]]) == [b"OK", 1, 1]
        assert decoded(wire.ask("WAIT", 2, 0)) == 2 and ask(first.resp, "GET", "key") == b"2"


def test_a_cut_link_continues_only_within_the_backlog():
    with Server("--repl-backlog-size", "3mb") as dht, replica_of(dht.resp) as redis:
        for megabytes, expected in [(2, (1, 1)), (4, (2, 1))]:
            await_same_offset(redis.resp, dht.resp)
            with frozen(redis.process):
                assert ask(dht.resp, "CLIENT", "KILL", "TYPE", "replica") == 1
                write_megabytes(dht.resp, megabytes)
                ask(dht.resp, "INCR", "rounds")
            await_same_offset(redis.resp, dht.resp)
            check_same(dht.resp, redis.resp, f"{megabytes} MB")
            assert syncs(dht.resp) == expected
        assert "repl-backlog-size" not in dht.log()


def test_an_idle_link_has_pings_and_a_silent_replica_is_closed():
    with Server("--repl-ping-replica-period", 1, "--timeout", 1) as dht, replica_of(dht.resp) as redis:
        offset = int(info(redis.resp)["master_repl_offset"])
        until(lambda: int(info(redis.resp)["master_repl_offset"]) >= offset + 2 * len(encoded([b"PING"])), "two pings")
        assert syncs(dht.resp) == (1, 0)
        with frozen(redis.process):
            ask(dht.resp, "CONFIG", "SET", "repl-timeout", 1, "repl-backlog-ttl", 1)
            until(lambda: info(dht.resp)["repl_backlog_active"] == "0", "the end of the stream")
            assert "repl-timeout" in dht.log()
            ask(dht.resp, "CONFIG", "SET", "repl-timeout", 60)
            ask(dht.resp, "SET", "unrecorded", 1)
        await_same_offset(redis.resp, dht.resp)
        assert ask(redis.resp, "GET", "unrecorded") == b"1"


def test_a_replica_that_does_not_read_is_closed_and_delays_nobody():
    with Server("--client-output-buffer-limit", "replica 4mb 0 0") as dht, replica_of(dht.resp) as redis:
        with Wire(dht.resp) as stalled:
            begin_psync(stalled)
            until(lambda: "send_bulk" in info(dht.resp).get("slave1", ""), "the snapshot")
            for _ in range(8):
                write_megabytes(dht.resp, 1)
                await_same_offset(redis.resp, dht.resp)
                assert int(info(dht.resp)["repl_backlog_histlen"]) < 6 << 20
            assert not stalled.until_closed().endswith(b"(and did not close)")
        assert "client-output-buffer-limit" in dht.log() and syncs(dht.resp) == (2, 0)


@pytest.mark.parametrize("is_held_first", [False, True])
@pytest.mark.parametrize(
    "command",
    [["HSETEX", "new", "PXAT", FUTURE_MS, "FIELDS", 1, "a", 1], ["XADD", "new", "IDMP", "producer", 1, "*", "a", 1]],
    ids=["field expiry", "producers"],
)
def test_a_replica_has_all_data_or_is_refused_with_the_cause(server, reference, command, is_held_first):
    has_fields = command[0] == "HSETEX"
    is_supported = reference.version >= (7, 4) if has_fields else (8, 6) <= reference.version < (9,)
    cause = "fields of a hash expire" if has_fields else "idempotent producers"
    with Redis(reference.program, hz=100) as redis:
        if not is_held_first:
            follow(redis.resp, server.resp)
        with Wire(server.resp) as wire:
            ask_all(wire, [["MULTI"], ["SET", "plain", 1], command, ["EXEC"]])
        ask(redis.resp, "REPLICAOF", *server.resp)
        if not is_supported:
            until(lambda: cause in redis.process.logged(), "the refusal")
            assert cause in server.log() and info(redis.resp)["master_link_status"] == "down"
            ask(server.resp, "DEL", "new")
        await_same_offset(redis.resp, server.resp)
        check_same(server.resp, redis.resp, cause)


def test_a_snapshot_has_the_encoding_of_streams_that_the_replica_expects(server, reference):
    """Redis 8.8 and Valkey 9.1 have changed it for two of these lengths."""
    lengths = [125, 2**14 - 7, 2**14 - 6, 2**14 - 5, 2**21 - 6]
    run(server.resp, [["XADD", length, "*", "body", "x" * length] for length in lengths])
    with replica_of(server.resp, reference.program, sanitize_dump_payload="yes") as redis:
        check_same(server.resp, redis.resp, "the snapshot")


def test_a_write_reaches_no_replica_before_a_majority_has_it():
    with Cluster(DHT, *STABLE_ELECTIONS) as cluster:
        leader = cluster.form()
        primary = cluster.addresses[leader]
        first, second = (cluster.processes[node] for node in cluster.followers())
        with replica_of(primary) as redis, Wire(primary) as writer, Wire(primary) as joining:
            assert ask(primary, "WAIT", 3, 0) == 3
            with frozen(first), frozen(second):
                writer.send(encoded([b"SET", b"uncommitted", b"1"]))
                begin_psync(joining)
                until(lambda: "wait_bgsave" in str(info(primary)), "the second replica")
                until_steady(lambda: info(redis.resp)["master_repl_offset"])
                assert ask(redis.resp, "GET", "uncommitted") is None and syncs(primary) == (1, 0)
                assert info(redis.resp)["master_repl_offset"] != info(primary)["master_repl_offset"]
            assert writer.reply() == b"+OK\r\n"
            until(lambda: ask(redis.resp, "GET", "uncommitted") and syncs(primary) == (2, 0), "the commit")


def count_until_closed(address: Address, acknowledged: list[int]) -> None:
    with contextlib.suppress(Closed), Wire(address) as wire:
        while True:
            acknowledged.append(decoded(wire.ask("INCR", "counter")))


@contextlib.contextmanager
def counting(address: Address) -> Iterator[list[int]]:
    """Increments a counter on several connections, which the block must close. Yields the acknowledged values."""
    acknowledged: list[int] = []
    threads = [threading.Thread(target=count_until_closed, args=(address, acknowledged), daemon=True) for _ in range(4)]
    for thread in threads:
        thread.start()
    until(lambda: len(acknowledged) > 100, "writes")
    yield acknowledged
    for thread in threads:
        thread.join()


def move(source: Address, target: Address) -> None:
    """Does the cut-over of the manual under load, and checks that the target has exactly the acknowledged writes."""
    with counting(source) as acknowledged:
        follow(target, source)
        assert ask(source, "CLIENT", "PAUSE", 600_000, "WRITE") == b"OK"
        await_same_offset(target, source)
        assert ask(target, "REPLICAOF", "NO", "ONE") == b"OK"
        with pytest.raises(Closed):
            ask(source, "SHUTDOWN", "NOSAVE")
    assert int(ask(target, "GET", "counter")) == max(acknowledged)


@pytest.mark.parametrize("spread", ["auto", "always"])
def test_moving_in_and_back_under_load_loses_no_write(tmp_path, spread):
    with (
        Redis(repl_diskless_sync_delay=0) as old,
        Server("--data", tmp_path, "--spread", spread) as dht,
        Redis() as new,
    ):
        move(old.resp, dht.resp)
        move(dht.resp, new.resp)
        assert dht.process.wait() == 0


def test_a_shutdown_sends_the_last_write_and_a_restart_needs_a_snapshot(tmp_path):
    with Server("--data", tmp_path, "--spread", "always") as dht, replica_of(dht.resp) as redis:
        with counting(dht.resp) as acknowledged:
            dht.process.terminate()
        assert dht.process.wait() == 0
        assert int(ask(redis.resp, "GET", "counter")) == max(acknowledged)
        with Server("--data", tmp_path) as restarted:
            follow(redis.resp, restarted.resp)
            assert syncs(restarted.resp) == (1, 0)


def test_a_dht_follows_a_dht_but_serves_no_replica_itself(server):
    with Server("--replicaof", *server.resp) as replica, Server("--replicaof", *replica.resp) as chained:
        ask(server.resp, "HSETEX", "hash", "PXAT", FUTURE_MS, "FIELDS", 1, "a", 1)
        await_same_offset(replica.resp, server.resp)
        assert ask(replica.resp, "HPEXPIRETIME", "hash", "FIELDS", 1, "a") == [FUTURE_MS]
        await_error(chained.resp, "follows a primary itself")
        ask(server.resp, "REPLICAOF", *replica.resp)
        await_error(server.resp, "follows a primary itself")
        assert ask(server.resp, "DBSIZE") == ask(replica.resp, "DBSIZE") == 1


def test_a_cluster_does_not_follow_its_own_node():
    with Cluster(DHT, *STABLE_ELECTIONS) as cluster:
        leader = cluster.form((1, 2))
        assert cluster.ask(leader, "REPLICAOF", *cluster.addresses[cluster.followers()[0]]) == b"OK"
        await_error(cluster.addresses[leader], "its own nodes")
        assert cluster.ask(leader, "GET", "probe") == b"1"


def test_invalid_requests_get_errors_or_a_snapshot(server):
    for request in ["PSYNC ? -1", "PSYNC ? x", "SYNC", "REPLCONF version x", "REPLCONF ip-address a,b"]:
        assert isinstance(ask(server.resp, *request.split()), Error), request
    with replica_of(server.resp):
        for offset in [-(2**63), 0, 2**63 - 1]:
            with Wire(server.resp) as wire:
                wire.send(b"REPLCONF ACK 1\r\nREPLCONF ACK x FACK y\r\n")
                assert wire.ask("REPLCONF", "capa", "eof") == b"+OK\r\n"
                wire.send(b"PSYNC %b %d\r\n" % (info(server.resp)["master_replid"].encode(), offset))
                assert wire.received[: wire.line_end(0)].lstrip().startswith(b"+FULLRESYNC ")
