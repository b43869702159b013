"""Nodes of a scheduler in network namespaces of their own, joined by a bridge, so that each can be cut off.

Needs root and `ip` (iproute2). A test uses the fixture `spaces`.
"""

import contextlib
import http.client
import json
import signal

from support.namespaces import host, inside, ip, network
from scheduler.cluster import Cluster
from scheduler.server import ENDS
from support.waiting import until

NODES = 5
ALL = range(1, NODES + 1)
PORT = 3002


class Spaces(Cluster):
    """Five nodes, the last of which is the event log."""

    def __enter__(self):
        with contextlib.ExitStack() as on_error:
            on_error.push(self)
            self.enter_context(network(ALL))
            for node in ALL:
                self.start(node)
            until(lambda: leader(ALL) is not None, "a leader")
            on_error.pop_all()
        return self

    def start(self, node):
        cluster = ",".join(f"{each}={host(each)}:{PORT}" + ("/log" if each == NODES else "") for each in ALL)
        word = "log" if node == NODES else "node"
        command = [word, "--id", node, "--cluster", cluster]
        command += ["--data", self.data_of(node), "--listen", host(node), "--insecure-open", "--key-file", self.key]
        super().start(node, *command, program=[*inside(node), *self.program])

    def pause(self, node):
        self.processes[node].send_signal(signal.SIGSTOP)

    def resume(self, node):
        self.processes[node].send_signal(signal.SIGCONT)

    def cut(self, node):
        ip(f"link set out{node} down")

    def reconnect(self, node):
        ip(f"link set out{node} up")


def ask(node, method, path, value=None, key=None, timeout=10):
    connection = http.client.HTTPConnection(host(node), PORT, timeout=timeout)
    try:
        headers = {"Idempotency-Key": key} if key else {}
        connection.request(method, path, body=None if value is None else json.dumps(value), headers=headers)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read())
    finally:
        connection.close()


def leader(among):
    for node in among:
        with contextlib.suppress(OSError, ValueError):
            status, answer = ask(node, "GET", "/api/v1/nodes", timeout=2)
            found = [each for each in answer["nodes"] if each["role"] == "leader" and each["state"] == "alive"]
            if status == 200 and found:
                return int(found[0]["id"].split("-")[1])
    return None


def agreed(job):
    # A late result may still come, and reaches each node in its own time.
    seen = []

    def is_agreed():
        seen[:] = [ask(node, "GET", f"/api/v1/jobs/{job}")[1] for node in ALL]
        return "state" in seen[0] and all(each == seen[0] for each in seen)

    until(is_agreed, lambda: f"all nodes say the same: {seen}")
    return seen


def judge(acknowledged):
    """Each has one end, made by its last attempt, and every node says so."""
    for job in acknowledged:
        until(lambda: ask(3, "GET", f"/api/v1/jobs/{job}")[1].get("state") in ENDS, f"the end of {job}")
        seen = agreed(job)
        ends = [event["what"] for event in seen[0]["history"] if event["what"] in ENDS]
        assert ends == ["finished"], seen[0]
        assert seen[0]["result"]["stdout"].split() == [job, str(seen[0]["attempt"])], seen[0]
