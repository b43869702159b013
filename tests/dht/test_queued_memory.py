"""The commands that clients have queued after MULTI count towards the memory limit."""

import contextlib

import pytest
from support.resp import Wire
from support.waiting import until

from dht.contents import ask_all
from dht.memory import MIB, peak_mib
from dht.server import Server

LIMIT_MIB = 32
VALUE = b"v" * 10_000


@pytest.fixture(params=["auto", "always"])
def server(request):
    with Server("--spread", request.param, "--max-memory", f"{LIMIT_MIB}mb", "--max-memory-clients", "8mb") as server:
        yield server


def writes(mib, prefix="key"):
    return [("SET", f"{prefix}:{number}", VALUE) for number in range(mib * MIB // len(VALUE))]


def can_queue(wire, commands):
    replies = ask_all(wire, [("MULTI",), *commands])[1:]
    assert all(reply.startswith((b"QUEUED", b"OOM")) for reply in replies)
    return set(replies) == {b"QUEUED"}


@pytest.mark.parametrize(
    "command", [("SET", "key", VALUE), ("SET", "key", VALUE * 20), ("GET", VALUE)], ids=["writes", "blobs", "reads"]
)
def test_all_queues_share_the_limit(server, command):
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Wire(server.resp)) for _ in range(4)]
        commands = [command] * (20 * MIB // len(command[-1]))
        assert [can_queue(client, commands) for client in clients] == [True, False, False, False]
        assert clients[1].ask("EXEC").startswith(b"-EXECABORT")
        assert clients[0].ask("EXEC").startswith(b"*%d\r" % len(commands))


def test_every_end_of_a_transaction_frees_its_share(server):
    with Wire(server.resp) as other:
        for ending in ["DISCARD", "RESET", "UNKNOWN", "QUIT"]:
            with Wire(server.resp) as client:
                assert can_queue(client, [("SET", "key", b"v" * MIB)] * 28)
                assert other.ask("SET", "large", b"v" * 6 * MIB).startswith(b"-OOM")
                client.ask(ending)
                assert ask_all(other, [("SET", "large", b"v" * 6 * MIB), ("DEL", "large")]) == [b"OK", 1]


def test_a_full_node_still_runs_transactions_that_delete(server):
    with Wire(server.resp) as client:
        ask_all(client, [*writes(8), ("CONFIG", "SET", "maxmemory", "4mb")])
        assert ask_all(client, [("MULTI",), ("GET", "key:0"), ("DEL", "key:0"), ("EXEC",)])[-1] == [VALUE, 1]


def test_a_cache_evicts_keys_for_a_queue_only_once(server):
    with Wire(server.resp) as client, Wire(server.resp) as other:
        ask_all(client, [("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"), *writes(LIMIT_MIB)])
        stored_mib = lambda: ask_all(other, [("DBSIZE",)])[0] * len(VALUE) / MIB
        assert can_queue(client, writes(12, "new"))
        until(lambda: stored_mib() < LIMIT_MIB - 12, "evictions")
        assert set(ask_all(client, [("EXEC",)])[0]) == {b"OK"}
        assert stored_mib() > LIMIT_MIB - 6


def test_a_transaction_beyond_the_limit_is_not_kept(server):
    with Wire(server.resp) as client:
        before = peak_mib(server.process)
        assert not can_queue(client, writes(4 * LIMIT_MIB))
        assert peak_mib(server.process) - before < 2 * LIMIT_MIB
