"""Tests CONFIG SET in a replicated cluster: all nodes use the setting, also after failovers, restarts and snapshots."""

import contextlib
import shutil
import signal

from support.processes import freeze
from support.programs import DHT
from support.redis_server import Redis
from support.resp import decoded
from support.timeouts import QUICK_ELECTIONS, SLOW_ELECTIONS, STABLE_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import Cluster, ask
from dht.contents import ask_all

SETTINGS = {
    "maxmemory": "100000000",
    "maxmemory-policy": "allkeys-lfu",
    "maxclients": "500",
    "lua-time-limit": "1234",
    "hash-max-ziplist-entries": "7",
    "slave-lazy-flush": "yes",
}


def get(cluster: Cluster, node: int, name: str) -> str:
    """Returns the value of a setting, or the error of a node that is still loading."""
    reply = cluster.ask(node, "CONFIG", "GET", name)
    return (reply[1] if isinstance(reply, list) else reply).decode()


def configure(cluster: Cluster, node: int, *words: object) -> None:
    until(lambda: cluster.ask(node, "CONFIG", "SET", *words) == b"OK", "CONFIG SET")


def await_settings(cluster: Cluster, settings: dict[str, str]) -> None:
    for node in cluster.processes:
        until(lambda at=node: {name: get(cluster, at, name) for name in settings} == settings, f"node {node}")


def test_setting_takes_effect_at_once_through_a_follower() -> None:
    with Cluster(DHT, *STABLE_ELECTIONS) as cluster:
        cluster.form()
        first, second = cluster.followers()
        with cluster.connect(first) as wire:
            writes = [["SET", f"key{number}", "x" * 100] for number in range(8)]
            replies = ask_all(wire, [["CONFIG", "SET", "maxmemory", 1], ["CONFIG", "GET", "maxmemory"], *writes])
            assert replies[:2] == [b"OK", [b"maxmemory", b"1"]], replies
            assert all(reply.startswith(b"OOM") for reply in replies[2:]), replies
            assert get(cluster, second, "maxmemory") == "1"
            assert decoded(wire.ask("REPLICATION", "SETTINGS")) == [b"maxmemory", b"1"]
            assert ask_all(wire, [["REPLICATION", "UNSET", "MAXMEMORY", "timeout"], *writes]) == [1, *[b"OK"] * 8]

            limits = ["CONFIG", "SET", "client-output-buffer-limit"]
            queued = [[*limits, "normal 9000000 0 0"], [*limits, "pubsub 8000000 0 0"], ["CONFIG", "GET", limits[2]]]
            *statuses, (_, value) = ask_all(wire, [["MULTI"], *queued, ["EXEC"]])[-1]
            assert statuses == [b"OK"] * 2 and b"normal 9000000" in value and b"pubsub 8000000" in value, value
            assert get(cluster, second, limits[2]) == value.decode()

            for request, error in [
                (["CONFIG", "SET", "timeout", 5, "maxclients", 0], b"must be between"),
                (["CONFIG", "SET", "timeout", 5, "masterauth", "secret"], b"only to this node"),
                (["CONFIG", "SET", "timeout", 5, "notify-keyspace-events", "K" * 2000], b"too long"),
                (["REPLICATION", "UNSET", limits[2], "port"], b"not a setting"),
            ]:
                assert error in decoded(wire.ask(*request)), request
            assert decoded(wire.ask("REPLICATION", "SETTINGS")) == [limits[2].encode(), value]


def test_settings_survive_failures_and_reach_new_nodes() -> None:
    with Cluster(DHT, "--max-memory", "1gb", "--replication-backlog", "1mb", *QUICK_ELECTIONS) as cluster:
        cluster.form()
        present, absent = cluster.followers()
        cluster.kill(absent)
        configure(cluster, present, *(word for pair in SETTINGS.items() for word in pair))
        # These writes push the settings out of the backlog, so only a snapshot can deliver them.
        for _ in range(8):
            until(lambda: cluster.ask(present, "SET", "filler", "x" * 200_000) == b"OK", "a write")
        shutil.rmtree(cluster.data(absent))
        cluster.start(absent)
        cluster.await_log(absent, "received a snapshot")
        await_settings(cluster, SETTINGS)
        cluster.settle()

        for node in cluster.members:
            cluster.kill(node)
        for node in (present, absent):
            cluster.commands[node][cluster.commands[node].index("--max-memory") + 1] = 2000000000
            cluster.start(node)
        await_settings(cluster, SETTINGS)
        cluster.await_log(absent, 'maxmemory is "100000000" instead of "2000000000"')
        until(lambda: cluster.ask(absent, "REPLICATION", "UNSET", "maxmemory") in (0, 1), "UNSET")
        configure(cluster, absent, "busy-reply-threshold", 4321)
        await_settings(cluster, SETTINGS | {"maxmemory": "2000000000", "lua-time-limit": "4321"})


def test_restart_in_place_keeps_the_settings_of_the_node() -> None:
    # The leader executes the uncommitted write only if its lease outlasts the stop of the followers.
    with Cluster(DHT, *SLOW_ELECTIONS) as cluster, Redis(repl_diskless_sync_delay=0) as redis:
        cluster.form()
        leader, others = cluster.leader(), cluster.followers()
        configure(cluster, leader, "masteruser", "copy", "masterauth", "hidden-password")
        configure(cluster, leader, "maxclients", 500)
        with cluster.connect(leader) as wire:
            for node in others:
                freeze(cluster.processes[node])
            with contextlib.suppress(OSError):
                wire.ask("SET", "uncommitted", 1)
        until(lambda: cluster.log(leader).read_text().count("READY") == 2, "the restart")
        for node in others:
            cluster.processes[node].send_signal(signal.SIGCONT)
        await_settings(cluster, {"maxclients": "500"})
        assert [get(cluster, node, "masteruser") for node in (leader, *others)] == ["copy", "", ""]

        ask(redis.resp, "SET", "k", "v")
        ask(redis.resp, "ACL", "SETUSER", "copy", "on", ">hidden-password", "+@all")
        cluster.transfer(leader)
        until(lambda: cluster.ask(leader, "REPLICAOF", *redis.resp).startswith(b"OK"), "REPLICAOF")
        until(lambda: cluster.ask(leader, "GET", "k") == b"v", "the key")
        configure(cluster, others[0], "maxclients", 600)
        files = [file for file in cluster.data(leader).rglob("*") if file.is_file()]
        assert not any(b"hidden-password" in file.read_bytes() for file in files)


def test_first_setting_reaches_a_member_that_was_down() -> None:
    with Cluster(DHT, *QUICK_ELECTIONS) as cluster:
        cluster.form()
        for node in cluster.members:
            cluster.kill(node)
        for node in (1, 2):
            cluster.start(node)
        configure(cluster, 1, "maxclients", 500)
        cluster.start(3)
        await_settings(cluster, {"maxclients": "500"})
