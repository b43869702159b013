"""Tests the handshake from which StackExchange.Redis learns the server type, slot owners and database count.

The library needs .NET, so this module replays a transcript of its requests instead. The library pipelines all these
requests, and lets a later reply override an earlier one. For example, the library treats a server that answers CLUSTER
NODES as a cluster, whatever INFO has reported. If it takes the server for a cluster, the library refuses commands with
keys in several slots.
"""

import re

from redis.crc import key_slot
from support.ports import address
from support.resp import Error, Wire, decoded, encoded

from dht.server import Server

SLOTS = 16384
IDENTITY = bytes(range(240, 256))
START = """
CLIENT SETNAME web-1(SE.Redis-v2.8.58)
CLIENT SETINFO lib-name SE.Redis
CLIENT SETINFO lib-ver 2.8.58
CLIENT ID
"""
# The library sends these requests on its connection for commands, but not on its connection for subscriptions.
DISCOVERY = """
CONFIG GET timeout
CONFIG GET {replica}-read-only
CONFIG GET databases
SENTINEL MASTERS
INFO replication
INFO server
CLUSTER NODES
GET __Booksleeve_TieBreak
"""
# Without `protocol=resp3`, the library does not send HELLO and assumes an old server.
OPENINGS = [START + DISCOVERY.format(replica="slave"), "HELLO 3" + START + DISCOVERY.format(replica="replica")]


def talk(wire, lines):
    """Pipelines the requests, followed by an ECHO that must come back unchanged. Returns each request with its
    reply.
    """
    requests = [line.split() for line in lines.splitlines() if line]
    wire.send(b"".join(encoded([word.encode() for word in words]) for words in requests) + encoded([b"ECHO", IDENTITY]))
    answers = [(" ".join(words), decoded(wire.reply())) for words in requests]
    assert decoded(wire.reply()) == IDENTITY
    return answers


def conclusions(answers):
    """Returns the facts that the library would derive from these replies."""
    known = {"type": "standalone", "nodes": {}}
    for request, answer in answers:
        if isinstance(answer, Error):
            # Not every server supports these commands, and the library tolerates that.
            assert request.startswith(("CLIENT SETINFO", "SENTINEL", "CLUSTER")), f"{request}: {answer}"
        elif request == "HELLO 3":
            fields = dict(answer)
            known |= {"type": fields[b"mode"].decode(), "role": fields[b"role"], "version": fields[b"version"]}
        elif request.startswith("INFO"):
            fields = dict(line.split(b":", 1) for line in answer.splitlines() if b":" in line)
            names = {b"role": "role", b"redis_version": "version"}
            known |= {name: fields[field] for field, name in names.items() if field in fields}
            known["type"] = fields.get(b"redis_mode", known["type"].encode()).decode()
        elif request == "CONFIG GET databases":
            pairs = answer if isinstance(answer[0], tuple) else [answer]
            known["databases"] = int(pairs[0][1])
        elif request == "CLUSTER NODES":
            # The library sends no keys to a node without slots, such as the port that all cores share.
            nodes = dict(map(node, answer.decode().splitlines()))
            known |= {"type": "cluster", "nodes": {place: slots for place, slots in nodes.items() if slots}}
    assert known["role"] == b"master" and re.fullmatch(rb"\d+\.\d+\.\d+", known["version"]), known
    return known


def node(line):
    """Parses a line of CLUSTER NODES into the node's address and its slots."""
    _, place, flags, _, _, _, _, state, *ranges = line.split(" ")
    # The port that all cores share is listed as a node without slots. It must be listed as a replica, because a client
    # that adds up the keys of all masters would otherwise count each key twice.
    assert ("master" if ranges else "slave") in flags.split(",") and state == "connected", line
    bounds = [[int(bound) for bound in each.split("-")] for each in ranges]
    return address(place.split("@")[0]), {slot for each in bounds for slot in range(each[0], each[-1] + 1)}


def test_one_server_with_databases():
    with Server() as server:
        for opening in OPENINGS:
            with Wire(server.resp) as wire:
                known = conclusions(talk(wire, opening))
                assert known["type"] == "standalone" and known["databases"] == 16, known
                # The library takes the server for a standalone one, so it allows SELECT and keys in several slots.
                assert wire.ask("SELECT", 5) == b"+OK\r\n"
                assert wire.ask("MSET", "a", 1, "b", 2, "c", 3) == b"+OK\r\n"
                assert decoded(wire.ask("MGET", "a", "b", "c")) == [b"1", b"2", b"3"]


def test_a_cluster(cluster_server):
    for opening in OPENINGS:
        with Wire(cluster_server.resp) as wire:
            known = conclusions(talk(wire, opening))
        assert known["type"] == "cluster" and sorted(known["nodes"]) == sorted(cluster_server.cores), known
        assert sorted(slot for slots in known["nodes"].values() for slot in slots) == list(range(SLOTS))
        for place, slots in known["nodes"].items():
            with Wire(place) as wire:
                assert conclusions(talk(wire, opening))["nodes"] == known["nodes"]
                key = next(key for key in map(str, range(SLOTS)) if key_slot(key.encode()) in slots)
                assert wire.ask("SET", key, "v") == b"+OK\r\n"


def test_the_subscription_connection_stays_open(server):
    with Wire(server.resp) as wire:
        talk(wire, START)
        wire.ask("SUBSCRIBE", "__Booksleeve_MasterChanged")
        assert b"pong" in wire.ask("PING").lower()
