"""Measures how a dump delays clients, in turns with an earlier release. Run it on an idle machine, with `-s -m by_hand --older DIR`."""

import contextlib
import statistics
import time
from pathlib import Path

import pytest
from support.processes import Process
from support.programs import DHT
from support.resp import Wire
from support.waiting import until

from dht.disks import memory_disk
from dht.documents import Documents
from dht.volumes import Volume

pytestmark = [pytest.mark.by_hand, pytest.mark.root]

ROUNDS = 7
KEYS = 25_000
FILL = "for n = 0, ARGV[1] - 1 do redis.call('SET', string.format('key:%012d', n), ARGV[2]) end"
# This name has the slot 0, so the dump reaches the key before clients have overwritten the others.
FIRST_KEY = "06S"
# With this limit, clients wait once the old values exceed 16 MiB.
SETTINGS = ["--maxmemory", "512mb", "--proto-max-bulk-len", "128mb", "--save", ""]


def core_seconds(process):
    """Returns the CPU time of the cores' threads."""
    tasks = [
        task for task in Path(f"/proc/{process.pid}/task").iterdir() if (task / "comm").read_text().startswith("dht-")
    ]
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9


def measure(server, page, load):
    """Returns the figures of one dump, in milliseconds."""
    with Wire(server.resp) as saver, Wire(server.resp) as probe:
        saver.ask("EVAL", FILL, 0, KEYS, page)
        before, began, waits = core_seconds(server.process), time.perf_counter(), []
        assert saver.ask("BGSAVE").startswith(b"+")
        overwrite = [
            "redis-benchmark",
            "-p",
            server.resp[1],
            "-c",
            2,
            "-P",
            16,
            "-r",
            KEYS,
            "-l",
            "SET",
            "key:__rand_int__",
            1,
        ]
        with Process(overwrite) if load == "overwrites" else contextlib.nullcontext():
            if load == "none":
                until(
                    lambda: time.sleep(0.2) or b"rdb_bgsave_in_progress:0" in saver.ask("INFO", "persistence"),
                    "the dump",
                )
                return {"CPU of the cores": 1000 * (core_seconds(server.process) - before)}
            while True:
                sent = time.perf_counter()
                status = probe.ask("INFO", "persistence")
                waits.append(time.perf_counter() - sent)
                if b"rdb_bgsave_in_progress:0" in status:
                    break
        assert b"rdb_last_bgsave_status:ok" in status
        seconds = {"longest wait": max(waits), "99th percentile": sorted(waits)[len(waits) * 99 // 100]}
        return {name: 1000 * value for name, value in (seconds | {"duration": time.perf_counter() - began}).items()}


@pytest.mark.parametrize("load", ["none", "reads", "overwrites"])
@pytest.mark.parametrize("has_large_value", [False, True], ids=["100 MB of pages", "and a value of 100 MB"])
def test_dumps_beside_an_earlier_release(has_large_value, load, older):
    page, part = Documents().page(25), Documents().page(25_000)
    with memory_disk("1g") as place, contextlib.ExitStack() as stack:
        results = {}
        for name, program in {"older": older / "dht", "this": DHT}.items():
            volume = Volume(place / name, *SETTINGS, own_options=()).start(program)
            stack.enter_context(volume.process)
            for _ in range(25 if has_large_value else 0):
                volume.ask("APPEND", FIRST_KEY, part)
            results[name] = volume, []
        for _ in range(ROUNDS):
            for server, figures in results.values():
                figures.append(measure(server, page, load))
        print(f"\nlarge value: {has_large_value}, load: {load}")
        for name, (_, figures) in results.items():
            medians = [f"{key} {statistics.median(each[key] for each in figures):.1f} ms" for key in figures[0]]
            print(f"  {name:6}", *medians, f"dump {(place / name / 'dump.rdb').stat().st_size / 1e6:.0f} MB", sep=", ")
