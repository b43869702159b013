#!/usr/bin/env python3
"""Moves keys of all types from Redis to dht and back as RDB files, and prints the time and peak memory of each step.

    _dht_rdb_measure.py target/release/dht REDIS KEYS

REDIS is the path of a redis-server or valkey-server. The script fails if the contents differ after the round trip. The
files are written to TMPDIR. A server's peak memory is reset before each step. The peak memory of a command-line tool
is sampled, so it is underestimated if the tool runs for only a few milliseconds.
"""

import argparse
import contextlib
import dataclasses
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO

KEYS_PER_SCRIPT = 100_000
SAMPLE_SECONDS = 0.005
# Half of the keys are strings. The other keys are collections, most with 1 to 7 elements. If a collection's key number
# is a multiple of 1,001, the collection has 1,000 elements.
FILL = """
for n = tonumber(ARGV[1]), tonumber(ARGV[2]) - 1 do
    local key, kind = 'key:' .. n, n % 10
    for i = 1, kind < 5 and 1 or n % 1001 == 0 and 1000 or n % 7 + 1 do
        local element = n % 3 == 0 and n + i or 'element:' .. (n + i)
        if kind < 5 then redis.call('SET', key, element)
        elseif kind == 5 then redis.call('HSET', key, 'field:' .. i, element)
        elseif kind == 6 then redis.call('RPUSH', key, element)
        elseif kind == 7 then redis.call('SADD', key, element)
        elseif kind == 8 then redis.call('ZADD', key, i / 4, element)
        else redis.call('XADD', key, n .. '-' .. i, 'field', element) end
    end
    if n % 100 == 9 then
        redis.call('XGROUP', 'CREATE', key, 'group', 0)
        redis.call('XCLAIM', key, 'group', 'consumer', 0, n .. '-1', 'FORCE')
    end
    if n % 11 == 0 then redis.call('PEXPIREAT', key, '33333333333333') end
end
"""


@dataclasses.dataclass
class Server:
    pid: int
    port: int

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def ask(self, *words: object) -> str:
        command = ["redis-cli", "-e", "-p", str(self.port), *map(str, words)]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@contextlib.contextmanager
def start(*command: str) -> Iterator[Server]:
    """Runs a server, and yields it once it has loaded its data."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with subprocess.Popen([*command, "--port", str(port)], stdout=subprocess.DEVNULL) as process:
        try:
            server = Server(process.pid, port)
            while not is_ready(server):
                if process.poll() is not None:
                    raise SystemExit(f"{command[0]} did not start")
                time.sleep(0.05)
            yield server
        finally:
            process.kill()


def is_ready(server: Server) -> bool:
    with contextlib.suppress(subprocess.CalledProcessError):
        return server.ask("PING") == "PONG"
    return False


def peak_mib(pid: int) -> float:
    found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) / 1024 if found else 0


def run(command: list[str], output: IO[bytes] | None = None) -> float:
    """Runs a command, and returns its peak memory in MiB."""
    peak = 0.0
    with subprocess.Popen(command, stdout=output) as process:
        while process.poll() is None:
            peak = max(peak, peak_mib(process.pid))
            time.sleep(SAMPLE_SECONDS)
    if process.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed with status {process.returncode}")
    return peak


def begin_step(server: Server) -> float:
    """Resets the server's peak memory to its current memory, and returns the time."""
    Path(f"/proc/{server.pid}/clear_refs").write_text("5")
    return time.monotonic()


def report(step: str, began: float, server: Server, command_mib: float | None = None) -> None:
    command = "" if command_mib is None else f"{command_mib:,.0f}"
    print(f"| {step} | {time.monotonic() - began:.2f} | {peak_mib(server.pid):,.0f} | {command} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dht")
    parser.add_argument("redis")
    parser.add_argument("keys", type=int)
    arguments = parser.parse_args()
    print("| step | seconds | peak MiB of the server | peak MiB of the command |\n|---|--:|--:|--:|")
    with tempfile.TemporaryDirectory() as directory:
        redis = [arguments.redis, "--save", "", "--dir", directory, "--bind", "127.0.0.1"]
        redis += ["--enable-debug-command", "local", "--dbfilename"]
        saved, exported = Path(directory, "saved.rdb"), Path(directory, "exported.rdb")
        with start(*redis, saved.name) as source:
            began = begin_step(source)
            for first in range(0, arguments.keys, KEYS_PER_SCRIPT):
                source.ask("EVAL", FILL, 0, first, min(first + KEYS_PER_SCRIPT, arguments.keys))
            report("fill Redis", began, source)
            began = begin_step(source)
            source.ask("SAVE")
            report("save in Redis", began, source)
            expected = source.ask("DEBUG", "DIGEST")
        with start(arguments.dht, "serve", "--core-port", "0", "--frame-port", "0", "--metrics-port", "0") as dht:
            began = begin_step(dht)
            report("dht import", began, dht, run([arguments.dht, "import", str(saved), "--to", dht.address]))
            began = begin_step(dht)
            with exported.open("wb") as file:
                report("dht export --rdb", began, dht, run([arguments.dht, "export", "--rdb", dht.address], file))
        began = time.monotonic()
        with start(*redis, exported.name) as target:
            report("load in Redis", began, target)
            if (target.ask("DBSIZE"), target.ask("DEBUG", "DIGEST")) != (str(arguments.keys), expected):
                raise SystemExit("the contents differ")
        saved_mib, exported_mib = (path.stat().st_size / 2**20 for path in (saved, exported))
    print(f"\nThe contents are equal. Redis saved {saved_mib:,.1f} MiB, and dht exported {exported_mib:,.1f} MiB.")


main()
