"""Tests how a server spreads over its cores and gathers again."""

import collections
import concurrent.futures
import contextlib
import os
import random
import re

import pytest
import redis
from support.certificates import Authority
from support.resp import encoded
from support.waiting import until

from dht.server import Server
from dht.tls import TlsServer, connect, connect_tls

AUTHORITY = Authority()
CLIENTS = 8
ADD = b"return redis.call('INCRBY', KEYS[1], 2) + redis.call('INCR', ARGV[1])"

pytestmark = pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="one core has only one arrangement")


def bulk(value):
    return b"$%d\r\n%s\r\n" % (len(value), value)


class Pipelines:
    """Generates the requests of one client together with their replies. Most replies depend on all earlier writes to their keys."""

    def __init__(self, number):
        self.rng = random.Random(number)
        self.keys = [b"%d:%d" % (number, key) for key in range(16)]
        self.counts = collections.Counter()

    def increment(self, key, by=1):
        self.counts[key] += by
        return self.counts[key]

    def exchanges(self):
        one, other = self.rng.sample(self.keys, 2)
        yield from (([b"INCR", key], b":%d\r\n" % self.increment(key)) for key in self.keys)
        match self.rng.randrange(20):
            case 0:
                yield [b"MGET", one, other], b"*2\r\n" + b"".join(bulk(b"%d" % self.counts[k]) for k in (one, other))
            case 1:
                yield [b"MULTI"], b"+OK\r\n"
                yield from (([b"INCR", key], b"+QUEUED\r\n") for key in (one, other))
                yield [b"EXEC"], b"*2\r\n:%d\r\n:%d\r\n" % (self.increment(one), self.increment(other))
            case 2:
                yield [b"EVAL", ADD, b"1", one, other], b":%d\r\n" % (self.increment(one, 2) + self.increment(other))
            case 3:
                value = self.rng.randbytes(self.rng.choice([10, 3000, 40_000]))
                yield [b"RPUSH", b"in" + one, value], b":1\r\n"
                yield [b"BLMOVE", b"in" + one, b"out" + one, b"LEFT", b"LEFT", b"0"], bulk(value)
                yield [b"DEL", b"in" + one, b"out" + one], b":1\r\n"

    def run(self, connection, count):
        """Sends at least `count` requests, checks their replies, and returns the cores that have served the connection."""
        identities, cores = set(), set()
        with connection, connection.makefile("rb") as replies:
            while count > 0:
                pairs = [pair for _ in range(self.rng.randint(1, 12)) for pair in self.exchanges()]
                requests = b"".join(encoded(words) for words, _ in pairs) + b"CLIENT INFO\r\n"
                cut = self.rng.randrange(len(requests))
                connection.sendall(requests[:cut])
                connection.sendall(requests[cut:])
                expected = b"".join(reply for _, reply in pairs)
                assert replies.read(len(expected)) == expected
                info = replies.read(int(replies.readline()[1:]) + 2)
                identities.add(re.match(rb"id=\d+ addr=\S+", info)[0])
                cores.add(re.search(rb"core=(\d+)", info)[1])
                count -= len(pairs)
        assert len(identities) == 1
        return cores


def test_replies_stay_right_and_in_order_while_the_arrangement_changes(full, tmp_path):
    count = (10_000_000 if full else 200_000) // CLIENTS
    options = ["--spread", "random", "--data", tmp_path, *AUTHORITY.issue("server").server_options()]
    with TlsServer(*options) as server, concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        clients = [Pipelines(number) for number in range(CLIENTS)]
        connections = [connect(server.resp), *(connect_tls(server.tls, AUTHORITY.context()) for _ in clients[1:])]
        runs = [pool.submit(client.run, connection, count) for client, connection in zip(clients, connections)]
        assert sum(len(run.result()) > 1 for run in runs) >= 2, "hardly any connection has moved"
        print("changes:", server.metric("ringwise_dht_arrangement_changes_total"))
    with Server("--data", tmp_path) as server, redis.Redis(*server.resp) as client:
        for pipelines in clients:
            assert [int(value) for value in client.mget(pipelines.keys)] == [
                pipelines.counts[k] for k in pipelines.keys
            ]


def test_clients_and_keys_are_counted_once_while_they_move():
    with Server("--spread", "random") as server, contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(redis.Redis(*server.resp, single_connection_client=True)) for _ in range(CLIENTS)
        ]
        clients[0].mset(dict.fromkeys(range(100), 0))
        identities = sorted(client.client_id() for client in clients)

        def has_changed_often():
            # The arrangement changes only while core 0 executes commands, and that core may have no client.
            for key in range(100):
                clients[0].incr(key)
            for client in clients[1:]:
                client.connection.send_command("PING")
            info = clients[0].info()
            assert (info["db0"]["keys"], info["connected_clients"]) == (100, CLIENTS)
            assert sorted(int(entry["id"]) for entry in clients[0].client_list()) == identities
            assert all(client.connection.read_response() for client in clients[1:])
            return info["arrangement_changes"] >= 20

        until(has_changed_often, "20 changes")


@pytest.mark.parametrize(("options", "name"), [([], "gathered"), (["--spread", "always"], "data-spread")])
def test_info_shows_the_arrangement(options, name):
    with Server(*options) as server, redis.Redis(*server.resp) as client:
        client.mset(dict.fromkeys(range(100), 0))
        info = client.info("cpu")
        used = 1 if name == "gathered" else info["cores"]
        fields = ["arrangement", "active_cores", "data_cores", "arrangement_changes", "arrangement_reason"]
        assert [info[field] for field in fields] == [name, used, used, 0, "start"]


def test_each_port_of_a_gathered_server_serves_only_its_own_keys(cluster_server):
    with redis.Redis(*cluster_server.resp) as client, contextlib.ExitStack() as stack:
        client.mset(dict.fromkeys(range(1000), 0))
        ports = [stack.enter_context(redis.Redis(*port)) for port in cluster_server.cores]
        shares = [set(port.scan_iter()) for port in ports]
        assert all(shares) and sum(map(len, shares)) == len(set().union(*shares)) == 1000
        assert [port.dbsize() for port in ports] == [len(share) for share in shares]
        ports[-1].flushdb()
        assert set(client.keys()) == set().union(*shares[:-1])
