"""Sends list-append transactions through the cluster clients of redis-py and ioredis, and records a history that
`loadgen check` verifies.

By default, both libraries resend a command after a lost connection, so an append may run twice. Each library is
therefore used in two ways. In the first, the library keeps its default retries, and each transaction runs in an
idempotent script. In the second, resending is turned off, and the transactions consist of plain commands.
"""

import collections
import contextlib
import itertools
import json
import os
import random
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.exceptions import RedisClusterException
from redis.retry import Retry
from support.installs import node_modules
from support.processes import Process
from support.programs import LOADGEN, ROOT
from support.waiting import until

TIMEOUT_SECONDS = 2
PAUSE_SECONDS = 0.005
CHECK_SECONDS_MAX = 3600
# This many hash tags (the `{...}` part of a key, which selects its slot) are in use at a time. Each tag is shared by
# two lists, and gets about TRANSACTIONS_PER_TAG transactions.
TAGS = 32
TRANSACTIONS_PER_TAG = 60
# This script makes a transaction idempotent. ARGV[1] is the transaction's ID, and ARGV[2] holds its commands. The first
# call with an ID runs the commands and stores their replies in a hash. Later calls return the stored replies.
ONCE = """
if redis.call('HEXISTS', KEYS[1], ARGV[1]) == 0 then
    local replies = {}
    for index, command in ipairs(cjson.decode(ARGV[2])) do replies[index] = redis.call(unpack(command)) end
    redis.call('HSET', KEYS[1], ARGV[1], cjson.encode(replies))
end
return cjson.decode(redis.call('HGET', KEYS[1], ARGV[1]))
"""

Addresses = list[tuple[str, int]]
# Executes commands atomically, and returns their replies, or None if the outcome is unknown.
Execute = Callable[[list[list[str]]], list | None]


def node_environment() -> dict[str, str]:
    """Returns the environment in which Node finds ioredis and node-redis."""
    return os.environ | {"NODE_PATH": str(node_modules(ROOT / "tests/dht/node"))}


@contextlib.contextmanager
def redis_py(addresses: Addresses, resends: bool) -> Iterator[Execute]:
    options = {} if resends else {"retry": Retry(NoBackoff(), 0)}
    options |= {"socket_timeout": TIMEOUT_SECONDS, "decode_responses": True}

    def connect() -> redis.RedisCluster | None:
        with contextlib.suppress(redis.RedisError, RedisClusterException):
            return redis.RedisCluster(startup_nodes=[ClusterNode(*address) for address in addresses], **options)
        return None

    def execute(commands: list[list[str]]) -> list | None:
        with contextlib.suppress(redis.RedisError, RedisClusterException):
            if len(commands) == 1:
                return [client.execute_command(commands[0][0].upper(), *commands[0][1:])]
            with client.pipeline(transaction=True) as transaction:
                for name, *arguments in commands:
                    transaction.execute_command(name.upper(), *arguments)
                return transaction.execute()
        return None

    with until(connect, "redis-py to connect") as client:
        yield execute


@contextlib.contextmanager
def ioredis(addresses: Addresses, resends: bool) -> Iterator[Execute]:
    nodes = [{"host": host, "port": port} for host, port in addresses]
    options = json.dumps({"nodes": nodes, "resends": resends, "timeoutMs": TIMEOUT_SECONDS * 1000})
    command = ["node", Path(__file__).with_name("history.js"), options]
    node = Process(command, env=node_environment(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with node, node.stdin, node.stdout:

        def execute(commands: list[list[str]]) -> list | None:
            print(json.dumps(commands), file=node.stdin, flush=True)
            line = node.stdout.readline()
            assert line, f"the ioredis client has exited: {node.logged()}"
            return json.loads(line)

        yield execute


def name_of(key: int) -> str:
    return f"{{{key // 2}}}list{key}"


def read(key: int) -> list[str]:
    return ["lrange", name_of(key), "0", "-1"]


class History:
    def __init__(self, addresses: Addresses):
        self.addresses = addresses
        self.lines: list[str] = []
        self.keys: set[int] = set()
        self.numbers = itertools.count(1)
        self.clients: list[Future] = []
        # For each client, how many of its transactions have had each outcome ("ok" or "unknown").
        self.outcomes: dict[str, collections.Counter] = {}
        self.stop = threading.Event()

    @contextlib.contextmanager
    def recording(self) -> Iterator[None]:
        kinds = list(itertools.product((redis_py, ioredis), (False, True)))
        with ThreadPoolExecutor(len(kinds)) as pool:
            for number, (library, resends) in enumerate(kinds):
                name = f"{library.__name__} {'with' if resends else 'without'} resending"
                outcomes = self.outcomes[name] = collections.Counter()
                self.clients.append(pool.submit(self.run_client, number, library, resends, outcomes))
            try:
                yield
            finally:
                self.stop.set()
        for client in self.clients:
            client.result()

    def run_client(self, number: int, library: Callable, resends: bool, outcomes: collections.Counter) -> None:
        with library(self.addresses, resends) as execute:
            while not self.stop.wait(PAUSE_SECONDS):
                outcomes[self.transact(number, execute, resends)] += 1

    def transact(self, client: int, execute: Execute, resends: bool) -> str:
        value = next(self.numbers)
        tag = value // TRANSACTIONS_PER_TAG + random.randrange(TAGS)
        keys = random.sample([2 * tag, 2 * tag + 1], random.randint(1, 2))
        self.keys.update(keys)
        steps = dict(
            (f"a{key}:{value}", ["rpush", name_of(key), str(value)])
            if random.random() < 0.7
            else (f"r{key}", read(key))
            for key in keys
        )
        commands = list(steps.values())
        called = time.monotonic_ns()
        if resends:
            names = [f"{{{tag}}}replies", *map(name_of, keys)]
            [replies] = execute([["eval", ONCE, str(len(names)), *names, str(value), json.dumps(commands)]]) or [None]
        else:
            replies = execute(commands)
        outcome = "unknown" if replies is None else "ok"
        self.record(client, called, outcome, list(steps), replies or [])
        return outcome

    def record(self, client: int, called: int, outcome: str, steps: list[str], replies: list) -> None:
        for index, reply in enumerate(replies):
            steps[index] += f"={','.join(reply) if isinstance(reply, list) else reply}"
        self.lines.append(f"{client} {called} {time.monotonic_ns()} {outcome} {' '.join(steps)}")

    def await_progress(self) -> None:
        """Waits until every client has completed twenty more transactions."""
        goals = {name: outcomes["ok"] + 20 for name, outcomes in self.outcomes.items()}

        def have_progressed() -> bool:
            for client in filter(Future.done, self.clients):
                client.result()
            return all(self.outcomes[name]["ok"] >= goal for name, goal in goals.items())

        until(have_progressed, "the progress of all clients")

    def check(self, file: Path) -> None:
        """Reads every list once more, and checks the history. The recording must have ended."""
        with redis_py(self.addresses, resends=True) as execute:
            for key in self.keys:
                called = time.monotonic_ns()
                replies = until(lambda key=key: execute([read(key)]), "a final read")
                self.record(0, called, "final", [f"r{key}"], replies)
        file.write_text("\n".join(["# Each line is a list-append transaction.", *self.lines, ""]))
        subprocess.run([LOADGEN, "check", file], check=True, timeout=CHECK_SECONDS_MAX)
