"""A server that is killed again and again under load, judged by the load generator: after each kill it is started
again on the same folder, and when all is over every key is read. Under `sync` nothing that was acknowledged may be
gone, and every history must be a register's.

`RINGWISE_KILLS` says how many kills; a run of the generator sees as many as there is time for.
"""

import json
import os
import pathlib
import random
import socket
import subprocess
import tempfile
import time

from dht.server import Server
from support.ports import claim
from support.processes import Process
from support.programs import LOADGEN
from support.resp import Wire
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

KILLS = int(os.environ.get("RINGWISE_KILLS", "10"))
KILLS_FOR_SECONDS = 12
# The generator reads every key at its end, so the server must be up by then.
SETTLED_SECONDS = 4
BETWEEN_SECONDS = (0.1, 1.0)
RATE = 5_000
# Each life of the server executes at least this many reads, and about as many writes.
READS_MIN = 300


def reads_of(server):
    with Wire(server.resp) as wire:
        return int(wire.ask("INFO", "commandstats").partition(b"cmdstat_get:calls=")[2].partition(b",")[0] or 0)


def killed_under_load(folder, seed, most):
    """At most so many kills within one run of the generator: what it found of the writes, and the number of kills."""
    chance = random.Random(seed)
    seconds = KILLS_FOR_SECONDS + SETTLED_SECONDS
    history, kept = folder / "history.csv", folder / "report"
    hears, kills = claim(), 0
    options = ["--frame-port", "0", "--core-port", "0", "--metrics-port", "0", "--data", folder / "kept",
               "--durability", "sync", "--snapshot-after", "1mb"]
    with Server(*options, port=claim()) as server, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as says:
        loadgen = Process(
            [LOADGEN, "run", f"resp://127.0.0.1:{server.resp[1]}",
             "--connections", "50", "--rate", RATE, "--mix", "get=50,set=50", "--keys", "20000",
             "--duration", f"{seconds}s", "--seed", seed, "--timeout", "1s", "--events", f"127.0.0.1:{hears}",
             "--history", history, "--out", kept])
        # The generator writes every key before its run begins, and gives up if it is disturbed then.
        until(lambda: reads_of(server) >= READS_MIN, "the run to begin")
        end = time.monotonic() + KILLS_FOR_SECONDS
        while kills < most:
            until(lambda: reads_of(server) >= READS_MIN or time.monotonic() > end, "requests")
            time.sleep(chance.uniform(*BETWEEN_SECONDS))
            if time.monotonic() > end:
                break
            assert loadgen.poll() is None, "the generator ended before its time"
            server.kill()
            kills += 1
            says.sendto(f"kill {kills}".encode(), ("127.0.0.1", hears))
            server.start()
        loadgen.wait(seconds + 2 * WAIT_SECONDS_MAX)
    report = json.loads((kept / "run.json").read_text())
    assert (kept / "events.csv").read_text().count("kill ") == kills
    check = subprocess.run([LOADGEN, "check", history], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    assert check.returncode == 0, check.stdout + check.stderr
    return report["writes"], kills


def test_nothing_acknowledged_is_gone_after_any_kill():
    seed, left = 0, KILLS
    while left > 0:
        seed += 1
        with tempfile.TemporaryDirectory(prefix="ringwise-kills-") as folder:
            writes, kills = killed_under_load(pathlib.Path(folder), seed, left)
        assert writes["lost"] == 0 and writes["unread_keys"] == 0, (seed, writes)
        assert writes["acknowledged"] > 100 * kills, (seed, writes)
        left -= kills
