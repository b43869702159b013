"""The tables of the library: sharded ones of the example `shortener`, and transactional ones of the example `bank`."""

import contextlib
import itertools
import os
import shutil
from functools import partial

from support.ports import claim
from support.programs import EXAMPLES
from support.waiting import until

from stored_data.programs import ask, request, running

USERS = ["alice", "bob", "zoë"]
# A cluster writes its first snapshot after 16 MiB of changes. Transfers with IDs of this length get there quickly.
LONG_ID_BYTES = 7000
LONG_TRANSFERS_MAX = 5000


@contextlib.contextmanager
def shortener(folder):
    """Runs the library's example `shortener`, which keeps its links in a table. Yields its address."""
    address = f"127.0.0.1:{claim()}"
    with running([[EXAMPLES / "shortener", folder, address]], folder):
        until(lambda: request(address, "GET", "/unknown").status == 404, "the shortener to start")
        yield address


def write_links(folder):
    with shortener(folder) as at:
        urls = ["https://example.com/", "https://example.com/?" + "x" * 3000, "https://example.com/removed"]
        links = {ask(at, "/links", {"url": url, "password": "secret"})["code"]: url for url in urls}
        removed = list(links)[-1]
        assert request(at, "DELETE", f"/{removed}", headers={"Password": "secret"}).status == 204
    return {"links": links | {removed: None}}


def read_links(where, facts):
    with shortener(where) as at:
        target = lambda code: request(at, "GET", f"/{code}").getheader("Location")
        return [code for code, url in facts["links"].items() if target(code) != url]


@contextlib.contextmanager
def bank(folder, nodes):
    """Runs the example `bank` on the directories `node-N` of `folder`. Yields the address of each node."""
    addresses = [f"127.0.0.1:{claim()}" for _ in range(nodes)]
    commands = [[EXAMPLES / "bank", address, f"node-{node}"] for node, address in enumerate(addresses)]
    if nodes > 1:
        links = [f"127.0.0.1:{claim()}" for _ in range(nodes)]
        commands = [[*words, node, "key", *links] for node, words in enumerate(commands)]
    with running(commands, folder):
        yield addresses


def change(*arguments):
    """Sends an idempotent request to the bank until a leader confirms it. Returns the response."""

    def attempt():
        response = request(*arguments)
        assert response.status in (204, 503, 504), f"{response.status} {response.text}"
        return response if response.status == 204 else None

    return until(attempt, "a confirmed change")


def log_in(at, name):
    """Returns the headers of a new session."""
    response = change(at, "POST", "/login", {"name": name, "password": f"secret of {name}"})
    return {"Cookie": response.getheader("Set-Cookie").split(";")[0]}


def transfer(at, session, transfer_id, to, amount):
    change(at, "PUT", f"/transfers/{transfer_id}", {"to": to, "amount": amount}, session)


def statement(at, session):
    get = lambda path: until(lambda: ask(at, path, headers=session), f"a response to {path}")
    return {"account": get("/account"), "history": get("/history")}


def has_snapshots(folder):
    """Returns whether every node has a snapshot of core 0, which holds the transactional tables."""
    return all(any(node.rglob("core-0.snapshot")) for node in folder.glob("node-*"))


def fill_log(folder, at):
    """Makes transfers within a separate account until every node of a cluster has written a snapshot."""
    session = log_in(at, "filler")
    for number in range(LONG_TRANSFERS_MAX):
        if has_snapshots(folder):
            return
        transfer(at, session, str(number).ljust(LONG_ID_BYTES, "x"), "filler", 0)


def write_bank(folder, nodes):
    """Leaves accounts, sessions and transfers in a snapshot, and further transfers in the log."""
    if nodes > 1:
        (folder / "key").write_text(os.urandom(32).hex())
    with bank(folder, nodes) as (at, *_):
        sessions = {name: log_in(at, name) for name in USERS}
        transfer(at, sessions["alice"], "rent", "bob", 30)
        if nodes > 1:
            fill_log(folder, at)
    # A single node writes a snapshot whenever it has recovered data.
    with bank(folder, nodes) as (at, *_):
        until(lambda: has_snapshots(folder), "a snapshot on every node")
        for amount, (sender, to) in enumerate(itertools.permutations(USERS, 2), 1):
            transfer(at, sessions[sender], amount, to, amount)
        return {"sessions": sessions, "statements": {name: statement(at, sessions[name]) for name in USERS}}


def read_bank(where, facts, nodes):
    sessions, statements = facts["sessions"], facts["statements"]
    with bank(where, nodes) as addresses:
        # The login needs the recorded password hash. The transfer has a recorded ID, so it must change nothing.
        alice = log_in(addresses[0], "alice")
        transfer(addresses[0], alice, "rent", "bob", 30)
        wrong = [
            f"{name} on node {node}"
            for node, at in enumerate(addresses)
            for name, recorded in statements.items()
            if statement(at, sessions[name]) != recorded
        ]
        transfer(addresses[0], alice, "new", "bob", 1)
    with bank(where, nodes) as addresses:
        balance = statement(addresses[-1], alice)["account"]["balance"]
        if balance != statements["alice"]["account"]["balance"] - 1:
            wrong.append("a new transfer, after a restart")
    return wrong


def table_backup(folder, *file_to_restore):
    """Returns a backup of `folder/node-0`. The program responds only after it has restored the file, if any."""
    address = f"127.0.0.1:{claim()}"
    with running([[EXAMPLES / "table_backup", address, "node-0", *file_to_restore]], folder):
        response = until(lambda: request(address, "GET", "/backup"), "a backup")
    assert response.status == 200, response.text
    return response.body


def write_backup(folder):
    """Both examples write to one directory, so that the backup has both kinds of tables."""
    facts = write_bank(folder, nodes=1) | write_links(folder / "node-0")
    (folder / "backup").write_bytes(table_backup(folder))
    shutil.rmtree(folder / "node-0")
    return facts


def read_backup(where, facts):
    table_backup(where, "backup")
    return read_links(where / "node-0", facts) + read_bank(where, facts, nodes=1)


ARCHIVES = {
    "tables": (write_links, read_links),
    "tables-transactional": (partial(write_bank, nodes=1), partial(read_bank, nodes=1)),
    "tables-replicated": (partial(write_bank, nodes=3), partial(read_bank, nodes=3)),
    "tables-backup": (write_backup, read_backup),
}
