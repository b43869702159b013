"""The row of durable transfers: a bank on our library, beside the same bank on axum with SQLite or PostgreSQL."""

import contextlib
import http.client
import json
import os
import pwd
import random
import shlex
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX

from benchmarks.loads import timed_run
from benchmarks.ratios import Sample
from benchmarks.setups import Setup, Special
from benchmarks.testbed import Server, Testbed, announced, await_start

PROGRAMS = {"Ringwise": "bank_ringwise", "SQLite with axum": "bank_sqlite", "PostgreSQL with axum": "bank_postgres"}
# These two values are those of scripts/web_bench/src/bank.rs.
ACCOUNTS = 1000
OPENING_BALANCE = 1_000_000_000
# The number of different transfers from which loadgen chooses.
TRANSFERS = 20_000


def postgres(bed: Testbed) -> tuple[Process, str]:
    """Starts PostgreSQL with its default durability. Returns its process and its connection string."""
    program, port = Path(bed.tools["PostgreSQL"]).resolve(), bed.port()
    folder = tempfile.mkdtemp(dir=bed.folder)
    options: dict[str, Any] = {"cwd": folder}
    if os.geteuid() == 0:
        # PostgreSQL refuses to run as root.
        nobody = pwd.getpwnam("nobody")
        bed.folder.chmod(0o755)
        os.chown(folder, nobody.pw_uid, nobody.pw_gid)
        options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
    initdb: list[str | Path] = [program.with_name("initdb"), "--auth=trust", "--username=bank", "--no-locale", folder]
    done = subprocess.run(initdb, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{done.stderr}Set TMPDIR to a directory on a disk that every user can reach."
    # The socket's directory is private, unlike a TCP port. The bank reaches it through /proc, because the length of a
    # socket's path is limited. An autovacuum worker could exit while its CPU time is being read.
    settings = ["--listen_addresses=", "--unix_socket_directories=.", f"--port={port}", "--autovacuum=off"]
    process = bed.spawn([program, "-D", folder, *settings], bed.cpus, **options)
    # After SIGKILL, PostgreSQL would leave its shared memory behind.
    bed.callback(process.wait)
    bed.callback(process.send_signal, signal.SIGQUIT)
    announced(process, "ready to accept connections")
    return process, f"host=/proc/{process.pid}/cwd port={port} user=bank dbname=postgres"


def audit(server: Server) -> dict[str, int]:
    with contextlib.closing(http.client.HTTPConnection(*server.address, timeout=WAIT_SECONDS_MAX)) as connection:
        connection.request("GET", "/audit")
        response = connection.getresponse()
        assert response.status == 200, f"the audit has failed: {response.read()!r}"
        return dict(json.load(response))


def bank(bed: Testbed, name: str) -> Server:
    port = bed.port()
    command, databases = [f"{bed.tools['web_bench']}/{PROGRAMS[name]}", f"127.0.0.1:{port}"], []
    if name.startswith("PostgreSQL"):
        database, connection_string = postgres(bed)
        command.append(connection_string)
        databases.append(database)
    server = Server([bed.serve(command, port), *databases], port, "http", path="/transfers")
    # The first response shows that the accounts have been opened.
    await_start(server.processes[0], lambda: audit(server))
    return server


def transfers(bed: Testbed, server: Server, connections: int = 50, length: float = 10) -> Sample:
    """Sends random transfers in a closed loop. Then checks the sum of the balances and the length of the history."""
    rng, bodies = random.Random(bed.seed), bed.folder / "transfers"
    pairs = (rng.sample(range(ACCOUNTS), 2) for _ in range(TRANSFERS))
    bodies.write_text("\n".join(json.dumps({"from": a, "to": b, "amount": rng.randint(1, 100)}) for a, b in pairs))
    options = f"--body-file {shlex.quote(str(bodies))} -H 'Content-Type: application/json' --expect-status 200"
    earlier = audit(server)["transfers"]
    report, sample = timed_run(bed, server, f"--no-rx-timestamps -c {connections} --timeout 30s {options}", length)
    found = audit(server)
    assert found["total"] == ACCOUNTS * OPENING_BALANCE, f"the sum of the balances has changed: {found}"
    answered = int(report["rate"] * report["seconds"])
    assert found["transfers"] >= earlier + answered, f"the history lacks transfers: {found}"
    return sample


SETUPS = [
    Setup("all cores", list(PROGRAMS), bank, tools="web_bench", rows=[
        Special("library-bank", "durable transfers, 50 connections", transfers),
    ]),
]  # fmt: skip
