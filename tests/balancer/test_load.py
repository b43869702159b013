"""Ten thousand requests at once, over two to six replicas, by every ring; and replicas killed under load.

None may fail: a request that is lost with its replica is tried elsewhere, and what no replica can take yet waits.
"""

import contextlib
import json
import os
import random
import signal
import socket

import pytest

from balancer.load import REQUEST, Load, content_length
from balancer.server import Balancer
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

AT_ONCE = 10_000
# For each further ring: what ten thousand cost is known after the first, and whom a ring chooses needs fewer.
AT_ONCE_AGAIN = 2000
# Without --full, this many for each replica. That still exceeds the default of --replica-max, which is 256.
AT_ONCE_EACH = 300
RINGS = [
    ["--ring", "rendezvous"],
    ["--ring", "maglev"],
    ["--ring", "p2c"],
    ["--ring", "slots512", "--slots512-pair", "0"],
    ["--ring", "slots512", "--slots512-pair", "1"],
    ["--ring", "slots512", "--slots512-pair", "2"],
]
each_ring = pytest.mark.parametrize("ring", RINGS, ids=lambda ring: "-".join(ring[1::2]))


def answer(conn):
    """One answer: its status and body."""
    heard = b""
    while True:
        head, end, body = heard.partition(b"\r\n\r\n")
        if end and len(body) >= content_length(head):
            return int(head.split()[1]), body
        part = conn.recv(65536)
        assert part, f"closed after {heard!r}"
        heard += part


def all_at_once(where, count):
    """Opens all connections, then sends a request on each, and only then reads the answers."""
    with contextlib.ExitStack() as stack:
        conns = [stack.enter_context(socket.create_connection(where, WAIT_SECONDS_MAX)) for _ in range(count)]
        for conn in conns:
            conn.sendall(REQUEST)
        return [answer(conn) for conn in conns]


def shares(balancer):
    _, told = balancer.json("GET", "/distribution", port=balancer.admin)
    return {each["hostname"]: each for each in told["replicas"]}


@each_ring
def test_ten_thousand_at_once_over_every_ring(ring, full):
    patience = [f"--{name}-timeout={WAIT_SECONDS_MAX}s" for name in ("connect", "queue", "head")]
    with Balancer("--replicas", "2", *patience, *ring) as balancer:
        balancer.settled(2)
        for replicas in range(2, 7):
            if replicas > 2:
                assert balancer.json("POST", "/add", {"n": 1})[0] == 200
            if ring is RINGS[0] and (full or replicas == 2):
                at_once = AT_ONCE
            else:
                at_once = AT_ONCE_AGAIN if full else AT_ONCE_EACH * replicas
            before = shares(balancer)
            lost = [each for each in all_at_once(balancer.http, at_once) if each[0] != 200]
            assert not lost, f"{ring} {replicas}: {len(lost)} failed, such as {lost[:3]}"
            after = shares(balancer)
            seen = {name: each["requests"] - before[name]["requests"] for name, each in after.items()}
            assert sum(seen.values()) == at_once, seen
            assert abs(sum(each["ideal"] for each in after.values()) - 1) < 1e-3, after


def test_first_replicas_have_the_shares_that_others_know():
    """Names, indices and shares of the classic ring are as in its golden tables, whoever answers first."""
    known = json.loads((ROOT / "systems/balancer/tests/golden/slots512.json").read_text())
    for pair in range(3):
        for count in range(2, 5):
            ring = ["--ring", "slots512", "--slots512-pair", str(pair)]
            with Balancer("--replicas", str(count), *ring) as balancer:
                balancer.settled(count)
                expected = known[f"pair{pair}_N{count}"]["share"]
                found = {name: each["ideal"] for name, each in shares(balancer).items()}
                assert list(found) == list(expected), (found, expected)
                for name, share in expected.items():
                    assert abs(found[name] - share) < 2e-5, (pair, count, found, expected)


@each_ring
def test_one_after_another_shares_are_those_of_the_ring(ring):
    """Without a crowd no bound moves anything: each replica gets what its ring gives it."""
    with Balancer("--replicas", "3", *ring) as balancer:
        balancer.settled(3)
        count = 2000
        with socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as conn:
            for _ in range(count):
                conn.sendall(REQUEST)
                assert answer(conn)[0] == 200
        for name, each in shares(balancer).items():
            allowed = 5 * (each["ideal"] * (1 - each["ideal"]) / count) ** 0.5
            assert abs(each["share"] - each["ideal"]) <= allowed, f"{ring}: {name} {each}"


def test_replicas_killed_under_load_cost_no_request(full):
    with Balancer("--replicas", "3", "--slow-start", "0s") as balancer:
        balancer.settled(3)
        load = Load(balancer.http, 100)

        def kill_many():
            for _ in range(20 if full else 6):
                load.await_responses(200)
                _, pid = random.choice(sorted(balancer.child_pids().items()))
                ids = {each["id"] for each in balancer.replicas().values()}
                os.kill(pid, signal.SIGKILL)
                def replaced():
                    told = balancer.replicas().values()
                    return {each["id"] for each in told} != ids and all(e["state"] == "healthy" for e in told)
                until(replaced, "the killed replica is replaced")

        load.run(kill_many)
        assert not load.failed, load.failed[:5]
        assert load.done > 1000
        assert len(balancer.names()) == 3


def test_a_hung_replica_is_found_by_its_heartbeats():
    hasty = ["--health-interval", "200ms", "--drain-timeout", "2s", "--stop-timeout", "1s"]
    with Balancer("--replicas", "2", *hasty, health=()) as balancer:
        balancer.settled(2)
        load = Load(balancer.http, 20)
        ids = {each["id"] for each in balancer.replicas().values()}

        def hang():
            _, pid = sorted(balancer.child_pids().items())[0]
            os.kill(pid, signal.SIGSTOP)
            until(lambda: {each["id"] for each in balancer.replicas().values()} != ids, "it is replaced")
            balancer.settled(2)

        load.run(hang)
        assert not load.failed, load.failed[:5]


def test_removing_under_load_cuts_nothing():
    with Balancer("--replicas", "4") as balancer:
        balancer.settled(4)
        load = Load(balancer.http, 50)

        def remove():
            for count in (3, 2, 1):
                load.await_responses(200)
                status, body = balancer.json("DELETE", "/rm", {"n": 1})
                assert status == 200 and body["message"]["N"] == count, body
            until(lambda: len(balancer.child_pids()) == 1, "removed replicas end")

        load.run(remove)
        assert not load.failed, load.failed[:5]
