"""Tests that CLIENT PAUSE replies only after the requests that were already running have been executed."""

import contextlib
import select
from functools import partial

import pytest
from support.resp import Wire, decoded, encoded
from support.waiting import until

from dht.background import repeating
from dht.contents import ask_all
from dht.server import Server

KEYS = [f"counter {number}" for number in range(48)]
INCREMENTS = [["INCR", key] for key in KEYS]
# The requests of each writer. Pipelines that hop from core to core take the longest to finish.
WRITERS = [INCREMENTS[:1], INCREMENTS, [["MULTI"], *INCREMENTS[:16], ["EXEC"]], *[INCREMENTS[-16:]] * 5]
ENDLESS_FUNCTION = "#!lua name=library\nredis.register_function('spin', function() while true do end end)"


def test_no_write_follows_the_reply(monkeypatch, full):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "8")
    with Server("--spread", "always") as server, contextlib.ExitStack() as stack:
        admin = stack.enter_context(Wire(server.resp))
        writers = [partial(ask_all, stack.enter_context(Wire(server.resp)), requests) for requests in WRITERS]
        stack.enter_context(repeating(*writers))
        # A failure must not leave the writers paused.
        stack.callback(admin.ask, "CLIENT", "UNPAUSE")
        for _ in range(500 if full else 30):
            _, first = ask_all(admin, [["CLIENT", "PAUSE", 600_000, "WRITE"], ["MGET", *KEYS]])
            *_, last = ask_all(admin, [["MGET", *KEYS]] * 4)
            assert first == last
            admin.ask("CLIENT", "UNPAUSE")
            until(lambda last=last: decoded(admin.ask("MGET", *KEYS)) != last, "further writes")


@pytest.mark.parametrize("cpus", [1, 4])
def test_the_reply_waits_for_a_script_whose_client_was_killed(cpus, monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", str(cpus))
    with (
        Server("--spread", "always", "--busy-reply-threshold", "0") as server,
        Wire(server.resp) as caller,
        Wire(server.resp) as pauser,
        Wire(server.resp) as admin,
    ):
        caller_id = decoded(caller.ask("CLIENT", "ID"))
        caller.ask("FUNCTION", "LOAD", ENDLESS_FUNCTION)
        caller.send(encoded([b"FCALL", b"spin", b"0"]))
        until(lambda: b"spin" in admin.ask("FUNCTION", "STATS"), "the running function")
        assert decoded(admin.ask("CLIENT", "KILL", "ID", caller_id)) == 1
        pauser.send(encoded([b"CLIENT", b"PAUSE", b"600000", b"WRITE"]))
        until(lambda: b"cmd=client|pause" in admin.ask("CLIENT", "LIST"), "the pause")
        # Each of these requests visits all cores.
        ask_all(admin, [["CONFIG", "RESETSTAT"], ["CONFIG", "SET", "timeout", 0]] * 10)
        assert select.select([pauser.socket], [], [], 0)[0] == []
        assert decoded(admin.ask("FUNCTION", "KILL")) == b"OK"
        assert decoded(pauser.reply()) == b"OK"
