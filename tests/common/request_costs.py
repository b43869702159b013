"""Counts the instructions, allocations and system calls of one request.

The servers run on one core under Callgrind, and one client waits for each reply. The counts therefore hardly depend on
the speed of the machine. They come from the development build, so they show whether the cost of a request has changed,
but not what a request costs in a release build.
"""

import collections
import contextlib
import http.client
import os
import pathlib
import platform
import re
import select
import socket
import subprocess
import tempfile

import redis
from support.ports import address, free_ports
from support.processes import Process, ready
from support.programs import PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

RECORD = pathlib.Path(__file__).with_suffix(".json")
# With --dump-before, Callgrind writes and resets its counters whenever the server calls getpeername. The servers call
# that function for each new connection, so this module triggers a dump by connecting.
CALLGRIND = ["valgrind", "-q", "--tool=callgrind", "--dump-before=getpeername", "--callgrind-out-file=dump"]
CALLGRIND += ["--collect-systime=yes", "--compress-strings=no", "--vgdb=no", "--child-silent-after-fork=yes"]
# Valgrind runs one thread at a time. Without fair scheduling, a core that waits in io_uring would starve the main
# thread.
CALLGRIND += ["--fair-sched=yes"]
ROUNDS = 100
# Timers and thread scheduling can only add work, so this module takes this many samples and uses the smallest.
SAMPLES = 4
DEPTH = 16
# A count may exceed its recorded value by the sum of two margins: a fraction of that value, and an absolute number.
TOLERANCES = {"instructions": (0.15, 0), "allocations": (0.05, 0.25), "system calls": (0.2, 0.02)}
ALLOCATOR_CALL = re.compile(r"(mi_)?(malloc|zalloc|calloc|realloc)(_aligned)?")


def parse_counts(dump):
    """Returns the totals in a Callgrind file. Calls within the allocator do not count as allocations."""
    counts = collections.Counter(allocations=0)
    caller = callee = ""
    for line in dump.splitlines():
        field, _, value = line.partition("=")
        if field == "fn":
            caller = value
        elif field == "cfn":
            callee = value
        elif field == "calls" and ALLOCATOR_CALL.fullmatch(callee) and not caller.startswith(("mi_", "_mi_")):
            counts["allocations"] += int(value.split()[0])
        elif field == "calls" and callee.startswith("clock_gettime"):
            # Do not count clock readings. They are system calls only under Valgrind, which hides the vDSO.
            counts["system calls"] -= int(value.split()[0])
        elif line.startswith("totals:"):
            instructions, system_calls = map(int, line.split()[1:3])
            counts.update({"instructions": instructions, "system calls": system_calls})
    return counts


def running(program, *arguments, under=(), folder=None):
    return Process([*under, PROGRAMS / program, *arguments], cwd=folder, stdout=subprocess.PIPE, text=True)


def has_output_after_wake_up(process, port):
    """Valgrind runs no other thread while a core sleeps in io_uring, so the main thread may need a client to start."""
    with contextlib.suppress(ConnectionError):
        socket.create_connection(("127.0.0.1", port), WAIT_SECONDS_MAX).close()
    return select.select([process.stdout], [], [], 0.5)[0]


@contextlib.contextmanager
def profiled(program, protocol, *options):
    """Runs a server under Callgrind. Yields its address, and a function that measures the cost of a request."""
    (port,) = free_ports(1)
    options += ("--port", str(port), "--log-level", "error", "--cores", str(max(os.sched_getaffinity(0))))
    with (
        # The supervisor of the balancer may still write a dump while the directory is removed.
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder,
        running(program, "serve", *options, under=CALLGRIND, folder=folder) as process,
    ):
        until(lambda: has_output_after_wake_up(process, port), "the server to start")
        server = address(ready(process, program)[protocol])

        def take_counts():
            """Returns the counts since the previous call."""
            with socket.create_connection(server, timeout=WAIT_SECONDS_MAX) as trigger:
                trigger.shutdown(socket.SHUT_WR)
                trigger.recv(1)
            counts = collections.Counter()
            for dump in pathlib.Path(folder).glob("dump.*"):
                counts.update(parse_counts(dump.read_text()))
                dump.unlink()
            assert counts["instructions"], "a new connection must trigger a dump"
            return counts

        def sample(send):
            for _ in range(ROUNDS):
                send()
            return take_counts()

        def cost(send, requests=1):
            samples = [sample(send) for _ in range(SAMPLES)]
            return {name: round(min(each[name] for each in samples) / ROUNDS / requests, 2) for name in TOLERANCES}

        yield server, cost


def dht_costs():
    with (
        profiled("dht", "resp", "--frame-port=0", "--metrics-port=0", "--durability=memory") as (server, cost),
        redis.Redis(*server, socket_timeout=WAIT_SECONDS_MAX) as client,
    ):

        def pipelined(*commands, transaction=False):
            def send():
                pipeline = client.pipeline(transaction=transaction)
                for command in commands * (DEPTH // len(commands)):
                    pipeline.execute_command(*command.split())
                pipeline.execute()

            return cost(send, DEPTH)

        yield "dht SET", cost(lambda: client.set("key", "value"))
        yield "dht GET", cost(lambda: client.get("key"))
        yield "dht pipelined SET", pipelined("SET key value")
        yield "dht pipelined GET", pipelined("GET key")
        yield "dht pipelined HSET and HGET", pipelined("HSET hash field value", "HGET hash field")
        yield "dht pipelined LPUSH and RPOP", pipelined("LPUSH list element", "RPOP list")
        yield "dht INCR in a transaction", pipelined("INCR counter", transaction=True)


def balancer_costs():
    (port,) = free_ports(1)
    options = ["--admin-port", "0", "--replica-address", f"127.0.0.1:{port}"]
    with (
        running("balancer", "replica", "--id", "1", "--port", str(port)),
        profiled("balancer", "http", *options) as (server, cost),
        contextlib.closing(http.client.HTTPConnection(*server, timeout=WAIT_SECONDS_MAX)) as connection,
    ):

        def send():
            connection.request("GET", "/home")
            response = connection.getresponse()
            assert response.read() and response.status == 200, response.status

        yield "balancer GET", cost(send)


def compiler():
    version = subprocess.check_output(["rustc", "--version"], text=True, timeout=WAIT_SECONDS_MAX).split()[1]
    return f"{version} {platform.machine()}"


def measure():
    """Prints and returns the counts of each request."""
    costs = dict([*dht_costs(), *balancer_costs()])
    print(*(f"\n  {request}: {counts}" for request, counts in costs.items()), sep="")
    return costs
