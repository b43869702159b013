"""A balancer of one's own on free ports, and small ways of asking it.

A test says `with Balancer("--replicas", "2") as balancer:` and talks to `balancer.http` and `balancer.admin`. At the
end SIGTERM must end it with status 0, and none of the processes that it started may be left.
"""

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import threading

from support.ports import RANGE_LENGTH, RANGE_STARTS, address, claim, release
from support.process_tree import alive, command_of, descendants
from support.processes import Process, first_line, ready, resident, stop
from support.programs import BALANCER
from support.timeouts import STABLE_HEALTH, WAIT_SECONDS_MAX
from support.waiting import until

FREE_PORTS = ("--port", "0", "--admin-port", "0")
MEMORY_MAX = 64 << 20


class Balancer:
    """One running `balancer serve`, given more options if need be, in a folder, and under a program that starts it.

    With `health=()` or `ports=()`, these settings come from the configuration file or the defaults.
    `pid` is the process that serves, which differs from `process` after a hot upgrade. `keeper` is the supervisor.
    """

    def __init__(self, *options, folder=None, under=(), log_level="warn", health=STABLE_HEALTH, ports=FREE_PORTS, env=None):
        self.command = [*under, BALANCER, "serve", *ports, *health, "--log-level", log_level, *options]
        self.folder, self.env = folder, env or {}

    def __enter__(self):
        # A replica binds its port some time after the balancer has checked it, so no other test may use these ports.
        self.first_port = claim(RANGE_STARTS)
        ports = f"{self.first_port}-{self.first_port + RANGE_LENGTH - 1}"
        env = {**os.environ, **self.env, "RINGWISE_REPLICA_PORTS": ports}
        try:
            self.process = Process(self.command, stdout=subprocess.PIPE, text=True, cwd=self.folder, env=env)
            keys = ready(self.process, "balancer")
        except BaseException:
            release(self.first_port)
            raise
        self.pid = self.process.pid
        self.keeper = descendants(self.pid)[0]
        self.keys = keys
        self.site = "http://" + keys["http"]
        self.http = address(keys["http"])
        self.admin = address(keys["admin"])
        return self

    def __exit__(self, kind, value, trace):
        children = [self.keeper, *descendants(self.keeper)]
        successors = alive({self.pid} - {self.process.pid})
        try:
            for pid in successors:
                os.kill(pid, signal.SIGTERM)
            if self.process.poll() is None:
                stop(self.process)
            until(lambda: not alive(successors + children), lambda: f"the end of {alive(successors + children)}")
        finally:
            release(self.first_port)
            # The end of the test kills only `process` and its descendants, and a successor is no longer among them.
            for pid in alive(successors):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def await_successor(self):
        """Waits until the new process of a hot upgrade serves, and returns its READY line."""
        line = first_line(self.process)
        assert line.startswith("READY balancer "), f"expected READY, got {line!r}"
        self.pid = int(line.rsplit("pid=", 1)[1])
        return line

    def upgrade(self):
        """Performs a hot upgrade, and waits until the old process has exited."""
        old = self.pid
        os.kill(old, signal.SIGUSR2)
        self.await_successor()
        until(lambda: not alive([old]), "the old process to exit")
        assert self.process.wait(WAIT_SECONDS_MAX) == 0

    def ask(self, method, path, body=None, headers=None, port=None):
        """One request on a connection of its own: status, body."""
        connection = http.client.HTTPConnection(*(port or self.http), timeout=WAIT_SECONDS_MAX)
        try:
            connection.request(method, path, body=body, headers=headers or {})
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        finally:
            connection.close()

    def json(self, method, path, value=None, port=None):
        """The same with JSON both ways."""
        body = None if value is None else json.dumps(value)
        headers = {} if value is None else {"Content-Type": "application/json"}
        status, text = self.ask(method, path, body, headers, port)
        return status, json.loads(text)

    def names(self):
        status, answer = self.json("GET", "/rep", port=self.admin)
        assert status == 200, answer
        assert answer["message"]["N"] == len(answer["message"]["replicas"])
        return answer["message"]["replicas"]

    def replicas(self):
        """What the page shows of each replica, by name."""
        _, answer = self.json("GET", "/replicas", port=self.admin)
        return {each["hostname"]: each for each in answer["replicas"]}

    def settled(self, count):
        """Waits until so many replicas are healthy."""
        healthy = lambda: [each for each in self.replicas().values() if each["state"] == "healthy"]
        until(lambda: len(healthy()) == count, lambda: f"{count} healthy replicas, not {self.replicas()}")

    def child_pids(self):
        """Process ids of the replicas, by the port that each was given."""
        found = {}
        for pid in descendants(self.keeper):
            words = command_of(pid)
            if "--port" in words and "replica" in words:
                found[int(words[words.index("--port") + 1])] = pid
        return found

    def metric(self, name):
        """A counter or level, summed over cores."""
        _, text = self.ask("GET", "/metrics", port=self.admin)
        values = [line.rsplit(" ", 1) for line in text.splitlines() if line.startswith(name + "{")]
        assert values, f"no {name} in the metrics"
        return sum(float(value) for _, value in values)


def demo_replicas():
    """Returns the line of a configuration file that gives applications demo replicas."""
    return f"replica-command = \"'{BALANCER}' replica --port {{port}} --id {{id}}\"\n"


def say(where, data, wait=WAIT_SECONDS_MAX):
    """Sends bytes and reads until the other side ends, or says nothing for a while."""
    with socket.create_connection(where, timeout=WAIT_SECONDS_MAX) as conn:
        conn.sendall(data)
        heard = b""
        try:
            while part := conn.recv(65536):
                heard += part
                conn.settimeout(wait)
        except (TimeoutError, ConnectionResetError):
            return heard, False
        return heard, True


def watched(balancer, work):
    """Runs `work`; gives by how much the balancer's memory grew meanwhile, at most."""
    before, most, over = resident(balancer.process), 0, threading.Event()

    def watch():
        nonlocal most
        while not over.wait(0.02):
            most = max(most, resident(balancer.process))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        work()
    finally:
        over.set()
        watcher.join()
    return max(most, resident(balancer.process)) - before
