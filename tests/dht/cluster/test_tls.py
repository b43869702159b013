"""Tests the mutual TLS between replicated nodes."""

import contextlib
import hmac
import os
import re
import shutil
import signal
import socket
import struct
from pathlib import Path

import pytest
import redis
from support.certificates import Authority
from support.ports import own_host
from support.programs import DHT
from support.relay import Relay
from support.timeouts import QUICK_ELECTIONS, STABLE_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import FIRST_THREE, PORT, Cluster, ask

LINK_PORT = PORT + 10_000
PIPE_UPGRADE = b"\xf5"
OPENING_PIPES_MAX = 1024


class Relayed(Cluster):
    """A cluster whose nodes advertise the addresses of a TCP proxy (`relay`), which sees all their traffic.

    That traffic consists of links, which carry the nodes' own messages, and pipes, over which a follower forwards the
    requests of its clients to the leader.
    """

    def __init__(self, rewrite=bytes):
        super().__init__(DHT)
        self.relay = Relay(rewrite)
        self.advertised = {}

    def __exit__(self, *failure):
        super().__exit__(*failure)
        self.relay.close()

    def launch(self, node, *options, program=DHT):
        """Starts or restarts a node."""
        is_second = len(self.addresses) == 1 and node not in self.addresses
        if node in self.processes:
            self.stop(node)
        else:
            self.addresses[node] = (self.host(node), PORT)
            self.advertised[node] = own_host()
            for port in (PORT, LINK_PORT):
                self.relay.forward((self.advertised[node], port), (self.host(node), port))
        self.program = program
        joining = ["--advertise", self.advertised[node], "--join", f"{self.advertised[1]}:{PORT}"]
        self.serve(node, "--key-file", self.key, *joining, *QUICK_ELECTIONS, *options)
        if is_second:
            self.let_grow(1, f"{self.advertised[node]}:{PORT}")

    def await_links(self, node, **expected):
        def counts():
            found = re.findall(r"^ringwise_dht_links_(\w+)\S* (\d+)", self.fetch(node, "/metrics")[1], re.MULTILINE)
            return {kind: int(count) for kind, count in found}

        until(lambda: counts() == expected, f"the links of node {node} to be {expected}")

    def reveals(self, text):
        """Writes and reads a long value through every node, and returns whether the relay saw it."""
        self.settle()
        value = text.encode() * 5000
        for at in self.addresses.values():
            until(lambda at=at: ask(at, "SET", "key", value) == b"OK" and ask(at, "GET", "key") == value, "a write")
        return self.relay.has_seen(text)


def begin_pipe(cluster, node):
    pipe = socket.create_connection((cluster.addresses[node][0], LINK_PORT), WAIT_SECONDS_MAX)
    pipe.sendall(PIPE_UPGRADE)
    return pipe


def is_closed(pipe):
    with contextlib.suppress(ConnectionResetError):
        return pipe.recv(1) == b""
    return True


def own_authority(trusted, pair):
    return ["--tls-cluster-ca", trusted, "--tls-cluster-cert", pair.cert, "--tls-cluster-key", pair.key]


def test_a_cluster_is_upgraded_node_by_node_and_then_refuses_plain_links(earlier_dht):
    with Relayed() as cluster:
        cluster.program = earlier_dht
        without_tls = ["--tls-links", "off"] if b"--tls-links" in cluster.run("serve", "--help").stdout else []
        for node in FIRST_THREE:
            cluster.launch(node, *without_tls, program=earlier_dht)
        assert cluster.reveals("before the upgrade")
        assert cluster.relay.has_seen("DHT.PIPE")
        for node in FIRST_THREE:
            cluster.launch(node)
            cluster.await_links(1, encrypted=node - 1, plain=3 - node)
            assert cluster.reveals(f"{node} nodes are upgraded") == (node < 3)
        cluster.await_links(2, encrypted=2, plain=0)
        cluster.launch(3, *without_tls, program=earlier_dht)
        for node in (1, 2):
            cluster.await_log(node, "accepts only encrypted links")
            cluster.await_links(node, encrypted=1, plain=0)
        for node in (1, 2):
            cluster.launch(node, "--tls-links", "optional")
        cluster.await_links(1, encrypted=1, plain=1)
        assert cluster.reveals("after the rollback")


def test_many_clients_get_pipes_at_once_and_a_plain_pipe_is_refused():
    with Cluster(DHT, *STABLE_ELECTIONS) as cluster, contextlib.ExitStack() as stack:
        leader = cluster.form()
        clients = [stack.enter_context(cluster.connect(leader % 3 + 1)) for _ in range(300)]
        for client in clients:
            client.send(b"SET key value\r\n")
        assert {client.reply() for client in clients} == {b"+OK\r\n"}

        status = cluster.status(leader)
        challenge = struct.pack("<QQ16x", int(status["cluster"], 16), status["term"])
        hello = b"RWLK\0\1\0\0\0\0\x08dht-pipe\1" + challenge
        token = hmac.digest(cluster.key.read_bytes(), b"d" + hello + hello, "sha256")
        assert b"accepts only encrypted pipes" in ask(cluster.addresses[leader], "DHT.PIPE", token)


def test_a_changed_offer_fails_the_proof():
    with Relayed(lambda data: data.replace(b"RWLK+TLS", b"RWLK-TLS")) as cluster:
        cluster.launch(1)
        cluster.await_log(1, "different cluster key")


def test_pipes_work_with_client_certificates_and_other_certificates_get_no_link():
    nodes, clients = Authority("Nodes"), Authority("Clients")
    server, user = nodes.issue("node"), clients.issue("user")
    options = [*server.server_options(), "--tls-client-ca", clients.cert, "--tls-cluster-ca", nodes.cert]
    tls = {"ssl_ca_certs": nodes.cert, "ssl_certfile": user.cert, "ssl_keyfile": user.key, "ssl_check_hostname": False}

    with Relayed() as cluster, contextlib.ExitStack() as stack:
        for node in (1, 2):
            cluster.launch(node, *options, "--tls-links", "required", "--max-connections-per-address", 3)
        # Pipes come from the same address as these clients. The leader's three direct clients use up the connection
        # limit of that address, and the follower's pipes must be accepted nevertheless.
        connected = [redis.Redis(*cluster.addresses[node], ssl=True, **tls) for node in (1, 1, 1, 2, 2, 2)]
        for client in connected:
            stack.enter_context(client)
            until(lambda client=client: client.set("key", "a secret value"), "a write", ignoring=(redis.RedisError,))
        assert not cluster.relay.has_seen("a secret value")
        assert not cluster.relay.has_seen("DHT.PIPE")

        # The third node presents a client's certificate. It trusts both authorities itself, so a refusal of the link
        # can only come from the other nodes.
        shutil.copy(nodes.cert, clients.folder)
        cluster.launch(3, *own_authority(clients.folder, user))
        cluster.await_log(3, "a TLS connection")
        assert until(lambda: cluster.status(3), "the status")["members"] == []

        # The link port must not execute client commands, even for a peer that presents a node's certificate.
        context = nodes.context(server)
        with cluster.connect(1, LINK_PORT) as wire:
            wire.send(PIPE_UPGRADE)
            assert wire.socket.recv(1) == PIPE_UPGRADE
            wire.socket = context.wrap_socket(wire.socket, server_hostname="localhost")
            wire.send(bytes(33) + b"PING\r\n")
            with pytest.raises(OSError):
                wire.reply()


def test_unfinished_pipes_are_evicted_and_time_out():
    authority = Authority()
    pair = authority.issue("node")
    with Relayed() as cluster, contextlib.ExitStack() as stack:
        cluster.launch(1, *own_authority(authority.cert, pair), "--cores", min(os.sched_getaffinity(0)))
        cluster.settle()
        pipes = []
        for _ in range(OPENING_PIPES_MAX + 1):
            pipes.append(stack.enter_context(begin_pipe(cluster, 1)))
            assert pipes[-1].recv(1) == PIPE_UPGRADE
        with authority.context(pair).wrap_socket(pipes[-1], server_hostname="localhost") as without_token:
            pipes[0].setblocking(False)
            assert is_closed(pipes[0])
            assert is_closed(without_token)

        cluster.launch(1, "--tls-links", "off")
        cluster.settle()
        assert is_closed(stack.enter_context(begin_pipe(cluster, 1)))
        assert "TLS is not configured" not in cluster.log(1).read_text()


def test_an_unanswered_pipe_is_dialled_again():
    with Relayed() as cluster:
        for node in (1, 2):
            cluster.launch(node)
        leader = cluster.settle()
        # The relay accepts the next pipes, but neither forwards nor closes them.
        cluster.relay.is_holding = True
        with cluster.connect(3 - leader) as wire:
            assert wire.ask("SET", "key", 1).startswith(b"-CLUSTERDOWN")
            cluster.relay.is_holding = False
            until(lambda: wire.ask("SET", "key", 1) == b"+OK\r\n", "a write through a new pipe")


def test_a_reload_refuses_an_authority_of_both_clients_and_nodes():
    nodes, clients = Authority("Nodes"), Authority("Clients")
    options = [*nodes.issue("node").server_options(), "--tls-client-ca", clients.cert, "--tls-cluster-ca", nodes.cert]
    with Relayed() as cluster:
        cluster.launch(1, *options)
        cluster.await_log(1, "READY")
        Path(nodes.cert).write_text(Path(nodes.cert).read_text() + Path(clients.cert).read_text())
        cluster.processes[1].send_signal(signal.SIGHUP)
        cluster.await_log(1, "separate authority")


def test_contradictory_options_are_refused():
    authority = Authority()
    pair = authority.issue("node")
    keyed = ["--key-file", authority.folder / "key", "--data", authority.folder / "data"]
    with_tls = [*keyed, *pair.server_options()]
    for options, expected in [
        (["--tls-links", "required"], "needs a cluster key"),
        ([*keyed, "--tls-cluster-ca", authority.cert], "needs this node's certificate"),
        ([*keyed, "--tls-cluster-cert", pair.cert], "needs --tls-cluster-ca"),
        ([*with_tls, "--tls-client-ca", authority.cert, "--tls-cluster-ca", authority.cert], "separate authority"),
        ([*with_tls, "--tls-links", "off"], "needs a plain port"),
    ]:
        with Cluster(DHT) as cluster:
            assert expected in cluster.run("serve", "--port", 0, *options, status=2).stderr.decode()
