"""A balancer of one's own on free ports, and small ways of asking it.

A script says `with Balancer("--replicas", "2") as balancer:` and talks to `balancer.http` and `balancer.admin`. At the
end SIGTERM must end it with status 0, and none of the processes that it started may be left.
"""

import http.client
import json
import os
import socket
import subprocess

from support.ports import RANGE_LENGTH, RANGE_STARTS, claim, release
from support.process_tree import alive, command_of, descendants
from support.waiting import until
from support.ports import address
from support.processes import Process, ready, stop
from support.programs import BALANCER

PATIENCE_SECONDS = 30


class Balancer:
    """One running `balancer serve`, given more options if need be, in a folder, and under a program that starts it."""

    def __init__(self, *options, folder=None, under=(), log_level="error"):
        self.options, self.folder, self.under, self.log_level = options, folder, under, log_level

    def __enter__(self):
        command = [*self.under, BALANCER, "serve", "--port", "0", "--admin-port", "0"]
        command += ["--log-level", self.log_level, *self.options]
        # A replica binds its port some time after the balancer has checked it, so no other test may use these ports.
        self.first_port = claim(RANGE_STARTS)
        env = {**os.environ, "RINGWISE_REPLICA_PORTS": f"{self.first_port}-{self.first_port + RANGE_LENGTH - 1}"}
        self.process = Process(command, stdout=subprocess.PIPE, text=True, cwd=self.folder, env=env)
        keys = ready(self.process, "balancer")
        self.keys = keys
        self.site = "http://" + keys["http"]
        self.http = address(keys["http"])
        self.admin = address(keys["admin"])
        return self

    def __exit__(self, kind, value, trace):
        children = descendants(self.process.pid)
        if self.process.poll() is None:
            stop(self.process)
        until(lambda: not alive(children), f"processes are left: {alive(children)}")
        release(self.first_port)

    def ask(self, method, path, body=None, headers=None, port=None):
        """One request on a connection of its own: status, body."""
        connection = http.client.HTTPConnection(*(port or self.http), timeout=PATIENCE_SECONDS)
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
        status, answer = self.json("GET", "/rep")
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
        for pid in descendants(self.process.pid):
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


def say(where, data, wait=3.0):
    """Sends bytes and reads until the other side ends, or says nothing for a while."""
    with socket.create_connection(where, timeout=max(wait, 3.0)) as conn:
        conn.sendall(data)
        heard = b""
        try:
            while part := conn.recv(65536):
                heard += part
                conn.settimeout(wait)
        except (TimeoutError, ConnectionResetError):
            return heard, False
        return heard, True
