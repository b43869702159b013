"""What StackExchange.Redis asks when it connects, and what it concludes from the answers: whether this is one server or a
cluster, who owns which slots, and how many databases there are.

The library needs .NET, which is not here, so a transcript of its requests stands in for it. It sends all of them at once,
and a later answer overrules an earlier one: whoever answers CLUSTER NODES is a cluster, whatever INFO said. From a cluster
it refuses keys of several slots in one command.
"""

import re
import sys

from _resp import Error, Wire, decoded, encoded
from _server import Server, address, run
from redis.crc import key_slot

SLOTS = 16384
IDENTITY = bytes(range(240, 256))
START = """
CLIENT SETNAME web-1(SE.Redis-v2.8.58)
CLIENT SETINFO lib-name SE.Redis
CLIENT SETINFO lib-ver 2.8.58
CLIENT ID
"""
# On the connection for requests, but not on the one for messages.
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
# Without `protocol=resp3` it does not ask for a version, and takes the server for an old one.
OPENINGS = [START + DISCOVERY.format(replica="slave"), "HELLO 3" + START + DISCOVERY.format(replica="replica")]


def talk(wire, lines):
    """Each request with its answer; at the end one that must come back as it was sent."""
    requests = [line.split() for line in lines.splitlines() if line]
    wire.send(b"".join(encoded([word.encode() for word in words]) for words in requests) + encoded([b"ECHO", IDENTITY]))
    answers = [(" ".join(words), decoded(wire.reply())) for words in requests]
    assert decoded(wire.reply()) == IDENTITY
    return answers


def conclusions(answers):
    """What the library knows of the server afterwards."""
    known = {"type": "standalone", "nodes": {}}
    for request, answer in answers:
        if isinstance(answer, Error):
            # Not every server has these, and the library goes on without.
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
            # Whoever has no slots, as the port that all cores share, is asked for no key.
            nodes = dict(map(node, answer.decode().splitlines()))
            known |= {"type": "cluster", "nodes": {place: slots for place, slots in nodes.items() if slots}}
    assert known["role"] == b"master" and re.fullmatch(rb"\d+\.\d+\.\d+", known["version"]), known
    return known


def node(line):
    """Where a node is, and its slots."""
    _, place, flags, _, _, _, _, state, *ranges = line.split(" ")
    # The shared port has no slots. If it were a master, its keys would be counted twice.
    assert ("master" if ranges else "slave") in flags.split(",") and state == "connected", line
    bounds = [[int(bound) for bound in each.split("-")] for each in ranges]
    return address(place.split("@")[0]), {slot for each in bounds for slot in range(each[0], each[-1] + 1)}


def test_one_server_with_databases():
    with Server("--cluster-enabled", "no") as server:
        for opening in OPENINGS:
            with Wire(server.resp) as wire:
                known = conclusions(talk(wire, opening))
                assert known["type"] == "standalone" and known["databases"] == 16, known
                # So these are sent as they are.
                assert wire.ask("SELECT", 5) == b"+OK\r\n"
                assert wire.ask("MSET", "a", 1, "b", 2, "c", 3) == b"+OK\r\n"
                assert decoded(wire.ask("MGET", "a", "b", "c")) == [b"1", b"2", b"3"]


def test_a_cluster():
    with Server() as server:
        for opening in OPENINGS:
            with Wire(server.resp) as wire:
                known = conclusions(talk(wire, opening))
            assert known["type"] == "cluster" and sorted(known["nodes"]) == sorted(server.cores), known
            assert sorted(slot for slots in known["nodes"].values() for slot in slots) == list(range(SLOTS))
            for place, slots in known["nodes"].items():
                with Wire(place) as wire:
                    assert conclusions(talk(wire, opening))["nodes"] == known["nodes"]
                    key = next(key for key in map(str, range(SLOTS)) if key_slot(key.encode()) in slots)
                    assert wire.ask("SET", key, "v") == b"+OK\r\n"


def test_a_connection_for_messages_stays_though_there_are_none():
    with Server() as server, Wire(server.resp) as wire:
        talk(wire, START)
        wire.ask("SUBSCRIBE", "__Booksleeve_MasterChanged")
        assert b"pong" in wire.ask("PING").lower()


if __name__ == "__main__":
    run(sys.modules[__name__])
