"""Runs the library's example `bank` as real processes, on one node and on three."""

import concurrent.futures
import itertools
import json
import os
import random
import re
import threading

import pytest
import requests
from support.ports import claim
from support.processes import Process, stop
from support.programs import EXAMPLES
from support.relay import Relay
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

USERS = ["alice", "bob", "carol", "dave"]
OPENING_BALANCE = 100


class Bank:
    def __init__(self, directory, nodes, examples=EXAMPLES, relay=None, backup=None, under=()):
        self.under = under
        self.directory = directory
        self.examples = examples
        self.environment = os.environ | ({"RESTORE": str(backup)} if backup else {})
        self.addresses = [f"127.0.0.1:{claim()}" for _ in range(nodes)]
        self.links = [f"127.0.0.1:{claim()}" for _ in range(nodes)]
        self.relayed = {}
        for node, link in enumerate(self.links if relay else []):
            port = claim()
            relay.forward(("127.0.0.1", port), ("127.0.0.1", int(link.split(":")[1])))
            self.relayed[node] = f"127.0.0.1:{port}"
        directory.mkdir(exist_ok=True)
        (directory / "key").write_text("a key that is long enough for a cluster")
        self.processes = [self.start(node) for node in range(nodes)]
        self.cookies = {}
        for name in USERS:
            self.cookies[name] = self.send(name, "POST", "/login", {"name": name, "password": "p"}).cookies

    def start(self, node):
        links = [link if other == node else self.relayed.get(other, link) for other, link in enumerate(self.links)]
        cluster = [node, self.directory / "key", *links] if len(links) > 1 else []
        command = [self.examples / "bank", self.addresses[node], self.directory / str(node), *cluster]
        return Process([*self.under, *command], env=self.environment)

    def kill(self, node):
        self.processes[node].kill()
        self.processes[node].wait()

    def kill_and_restart(self, node):
        self.kill(node)
        self.processes[node] = self.start(node)

    def leader(self):
        """Returns the latest term that any node has logged, and its leader."""
        log = "".join(process.logged() for process in self.processes)
        found = re.findall(r"node (\d) is the leader in term (\d+)", log)
        return max(((int(term), int(node)) for node, term in found), default=(0, 0))

    def attempt(self, node, user, method, path, body=None, **options):
        url = f"http://{self.addresses[node]}{path}"
        cookies = self.cookies.get(user)
        return requests.request(method, url, json=body, cookies=cookies, timeout=WAIT_SECONDS_MAX, **options)

    def send(self, *request):
        """Repeats a request on random nodes until it has a final response."""
        responses = []

        def is_final():
            try:
                responses.append(self.attempt(random.randrange(len(self.addresses)), *request))
            except (requests.ConnectionError, requests.exceptions.ChunkedEncodingError):
                return False
            return responses[-1].status_code not in (503, 504)

        until(is_final, "a final response")
        return responses[-1]

    def pay(self, name, amount=1):
        assert self.send("alice", "PUT", f"/transfers/{name}", {"to": "bob", "amount": amount}).status_code == 204

    def history(self, user):
        entries, query = [], ""
        while page := self.send(user, "GET", f"/history{query}").json():
            entries += [(entry["other"], entry["amount"]) for _, entry in page]
            query = f"?before={page[-1][0]}"
        return entries


@pytest.mark.parametrize("nodes", [1, 3])
def test_transfer_needs_a_login_and_reaches_the_feed(tmp_path, nodes):
    bank = Bank(tmp_path, nodes)
    assert bank.send("nobody", "GET", "/account").status_code == 401
    assert bank.send("nobody", "POST", "/login", {"name": "bob", "password": "wrong"}).status_code == 403
    with bank.attempt(nodes - 1, "bob", "GET", "/feed", stream=True) as feed:
        events = (json.loads(line[5:]) for line in feed.iter_lines(1) if line.startswith(b"data:"))
        assert next(events)["balance"] == OPENING_BALANCE
        assert bank.send("alice", "PUT", "/transfers/1", {"to": "bob", "amount": 101}).status_code == 409
        assert bank.send("alice", "PUT", "/transfers/2", {"to": "nobody", "amount": 1}).status_code == 404
        assert bank.send("alice", "PUT", "/transfers/3", {"to": "bob", "amount": 30}).status_code == 204
        assert next(events)["balance"] == 130
        assert bank.history("alice") == [("bob", -30)]
        stop(bank.processes[-1])
    assert "timed out" not in bank.processes[-1].logged()


@pytest.mark.parametrize("kills", [3, pytest.param(20, marks=pytest.mark.extended)])
def test_acknowledged_transfers_survive_kills_of_the_leader(tmp_path, kills):
    bank = Bank(tmp_path, 3)
    acknowledged = []
    done = threading.Event()

    def transfer(user):
        choices = random.Random(user)
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            body = {"to": choices.choice(USERS), "amount": choices.randrange(1, 40)}
            status = bank.send(user, "PUT", f"/transfers/{number}", body).status_code
            assert status in (204, 409)
            if status == 204:
                acknowledged.append((user, body["to"], body["amount"]))

    with concurrent.futures.ThreadPoolExecutor(len(USERS)) as pool:
        clients = [pool.submit(transfer, user) for user in USERS]
        try:
            for _ in range(kills):
                term, leader = bank.leader()
                bank.kill_and_restart(leader)
                until(lambda term=term: bank.leader()[0] > term, "an election")
                goal = len(acknowledged) + 20
                until(lambda goal=goal: len(acknowledged) >= goal, "more transfers")
        finally:
            done.set()
        for client in clients:
            client.result()

    for node in range(3):
        bank.kill_and_restart(node)
    for user in USERS:
        expected = [(to, -amount) for sender, to, amount in acknowledged if sender == user]
        expected += [(sender, amount) for sender, to, amount in acknowledged if to == user]
        assert sorted(bank.history(user)) == sorted(expected)
        balance = bank.send(user, "GET", "/account").json()["balance"]
        assert balance == OPENING_BALANCE + sum(amount for _, amount in expected)


def test_directory_of_one_node_is_refused_by_a_cluster(tmp_path):
    bank = Bank(tmp_path, 1)
    stop(bank.processes[0])
    bank.links *= 3
    process = bank.start(0)
    assert process.wait(WAIT_SECONDS_MAX) == 5
    assert "make a backup and restore it" in process.logged()


def test_link_address_in_use_is_reported_in_one_sentence(tmp_path):
    bank = Bank(tmp_path, 3)
    command = [EXAMPLES / "bank", "127.0.0.1:0", tmp_path / "other", 2, tmp_path / "key", *bank.links]
    second = Process(command)
    assert second.wait(WAIT_SECONDS_MAX) == 3
    assert "cannot accept links from other nodes" in second.logged()


def test_nodes_find_each_other_by_name_and_report_readiness(tmp_path):
    bank = Bank(tmp_path, 3)
    bank.kill(1)
    bank.kill(2)
    until(lambda: bank.attempt(0, None, "GET", "/readyz").status_code == 503, "the loss of the majority")
    assert bank.attempt(0, None, "GET", "/healthz").status_code == 200
    bank.links = [link.replace("127.0.0.1", "localhost") for link in bank.links]
    for node in range(3):
        bank.kill_and_restart(node)
    bank.pay("rent")
    assert bank.send(None, "GET", "/readyz").status_code == 200


def test_key_encrypts_the_links(tmp_path):
    with Relay() as relay:
        bank = Bank(tmp_path, 3, relay=relay)
        assert relay.has_seen("replicated-app")
        assert not relay.has_seen(bank.cookies["alice"]["session"])
        assert "not encrypted" not in bank.processes[0].logged()


def test_rolling_upgrade_loses_nothing_and_encrypts_the_links(tmp_path, older):
    with Relay() as relay:
        bank = Bank(tmp_path, 3, examples=older / "examples", relay=relay)
        bank.examples = EXAMPLES
        for node in range(3):
            bank.kill(node)
            bank.pay(f"without-{node}")
            bank.kill_and_restart(node)
            until(lambda node=node: "is the leader" in bank.processes[node].logged(), "the upgraded node to join")
        bank.pay("after-the-upgrade")
        assert not relay.has_seen("after-the-upgrade")
        assert bank.history("bob") == [("alice", 1)] * 4


def back_up(directory, node, file):
    process = Process([EXAMPLES / "backup", directory, node, file])
    return process.wait(WAIT_SECONDS_MAX), process.logged()


def test_backup_of_the_last_node_has_every_confirmed_transfer(tmp_path, full):
    bank = Bank(tmp_path, 3)
    _, leader = bank.leader()
    survivor, third = (node for node in range(3) if node != leader)
    # If the survivor misses more than 16 MiB of changes, it receives a snapshot.
    bank.kill(survivor)
    missed = 2600 if full else 3
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: bank.pay(f"{number:07000}", 0), range(missed)))
    bank.kill_and_restart(survivor)
    # Without the third node, a transfer is confirmed only when the survivor has stored it.
    bank.kill(third)
    bank.pay("last", 7)
    bank.kill(leader)

    directory, backup = tmp_path / str(survivor), tmp_path / "backup"
    assert "stop it first" in back_up(directory, survivor, backup)[1]
    bank.kill(survivor)
    assert f"belongs to node {survivor}" in back_up(directory, leader, backup)[1]
    assert "has no data" in back_up(tmp_path, survivor, backup)[1]
    before = {path: path.stat().st_mtime_ns for path in directory.rglob("*")}
    assert back_up(directory, survivor, backup) == (0, "")
    assert {path: path.stat().st_mtime_ns for path in directory.rglob("*")} == before

    restored = Bank(tmp_path / "restored", 3, backup=backup)
    assert restored.send("bob", "GET", "/account").json() == {"balance": OPENING_BALANCE + 7, "entries": missed + 1}
