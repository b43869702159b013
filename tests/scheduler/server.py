"""A whole cluster of one's own on free ports, and small ways of asking it.

A test says `with Scheduler() as scheduler:` and talks to `scheduler.client`, `scheduler.log` and `scheduler.nodes`. At
the end SIGTERM must end it with status 0, and none of the processes that it started may be left.
"""

import contextlib
import http.client
import json
import os
import signal
import time

from scheduler.cluster import PAGE, Cluster
from support.process_tree import alive, descendants
from support.waiting import until
from support.ports import address, own_host
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX

ENDS = ("finished", "failed", "dead", "cancelled", "lost")


def attempt_is(job, number):
    assert job["attempt"] == number, job
    expired = [event for event in job["history"] if event["what"] == "expired"]
    assert all(event["why"] for event in expired), job


class Scheduler(Cluster):
    """One running `scheduler up`, given more options if need be."""

    def __init__(self, *options, workers=3, is_unprivileged=False):
        super().__init__(*options, is_unprivileged=is_unprivileged)
        # A test may end while its jobs are running.
        self.env["RINGWISE_DRAIN_TIMEOUT"] = "10s"
        self.workers = workers
        self.data = self.home / "data"
        # On its own address, no other test takes the ports of a node that is down.
        self.listen = [] if "--listen" in options else ["--listen", own_host()]

    def __enter__(self):
        self.start()
        return self

    def start(self):
        command = ["up", "--workers", self.workers, "--port", "0", "--data", self.data, *self.options]
        keys = super().start(PAGE, *command, *self.listen)
        self.process = self.processes[PAGE]
        self.client = address(keys["client"])
        self.log = address(keys["log"])
        host, ports = keys["nodes"].rsplit(":", 1)
        self.nodes = [(host, int(port)) for port in expanded(ports)]
        assert len(self.nodes) == self.workers + 1, keys

    @property
    def lines(self):
        return self.process.logged().splitlines()

    def power_cut(self):
        """Every process at once, by SIGKILL."""
        children = descendants(self.process.pid)
        self.process.kill_tree()
        until(lambda: not alive(children), "all processes to be gone")

    def __exit__(self, kind, value, trace):
        children = descendants(self.process.pid)
        try:
            if self.process.poll() is None:
                for pid in children:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGCONT)
                stop(self.process)
            until(lambda: not alive(children), f"processes are left: {alive(children)}")
        finally:
            super().__exit__(kind, value, trace)

    def ask(self, method, path, body=None, headers=None, at=None, timeout=WAIT_SECONDS_MAX):
        """One request on a connection of its own: status, body."""
        connection = http.client.HTTPConnection(*(at or self.client), timeout=timeout)
        try:
            connection.request(method, path, body=body, headers=headers or {})
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        finally:
            connection.close()

    def json(self, method, path, value=None, at=None, key=None):
        """The same with JSON both ways."""
        headers = {"Content-Type": "application/json"} if value is not None else {}
        if key:
            headers["Idempotency-Key"] = key
        body = None if value is None else json.dumps(value)
        status, text = self.ask(method, path, body, headers, at)
        return status, json.loads(text)

    def send(self, program, at=None, key=None, **more):
        """A job that is acknowledged; its id."""
        status, answer = self.json("POST", "/api/v1/jobs", {"program": program, **more}, at=at, key=key)
        assert status == 201, (status, answer)
        assert answer["id"], answer
        return answer["id"]

    def job(self, job, at=None):
        status, answer = self.json("GET", f"/api/v1/jobs/{job}", at=at)
        assert status == 200, (status, answer)
        return answer

    def wait(self, job, *states, at=None):
        """The job once it is in one of those states, or has ended."""
        found = {}

        def holds():
            found.update(self.json("GET", f"/api/v1/jobs/{job}", at=at)[1])
            return found.get("state") in (states or ENDS)

        until(holds, lambda: f"job {job} to be {states or ENDS}: {found}")
        return found

    def all_nodes(self, at=None):
        status, answer = self.json("GET", "/api/v1/nodes", at=at)
        assert status == 200, (status, answer)
        return answer["nodes"]

    def node(self, name):
        """That node, once its process is known: who was just started may not have been heard by the others yet."""
        found = []

        def holds():
            found[:] = [node for node in self.all_nodes() if node["id"] == name and alive([node["pid"]])]
            return found

        until(holds, f"the process of {name}")
        return found[0]

    def leader(self):
        """The leader that all agree on who answer."""
        found = []

        def holds():
            leaders = [node for node in self.all_nodes() if node["role"] == "leader" and node["state"] == "alive"]
            found[:] = [node for node in leaders if alive([node["pid"]])]
            return len(found) == 1

        until(holds, "a leader")
        return found[0]

    def settled(self):
        """Waits until all nodes live and one of them leads. Who was just killed may still be believed alive by the
        others, so the process that each is said to be must be there."""

        def holds():
            nodes = self.all_nodes()
            are_alive = all(node["state"] == "alive" and alive([node["pid"]]) for node in nodes)
            return are_alive and any(node["role"] == "leader" for node in nodes)

        until(holds, "all nodes alive")


def expanded(ports):
    """`3002,3004-3006` as numbers."""
    for part in ports.split(","):
        first, _, last = part.partition("-")
        yield from range(int(first), int(last or first) + 1)


def kill(node, what=signal.SIGKILL):
    os.kill(node["pid"], what)
    return time.monotonic()


def outcome(job):
    return job["state"], job["result"] and job["result"]["stdout"]
