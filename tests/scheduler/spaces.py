"""Nodes of a scheduler in network namespaces of their own, joined by a bridge, so that each can be cut off.

Needs root, without which a script is skipped, and `ip` (iproute2). A script says `unshared()` of _server.py first, which
runs it again in a network namespace of its own, and then `with Spaces() as spaces:`.
"""

import contextlib
import http.client
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time

from support.namespaces import host, inside, network
from scheduler.server import ENDS, PATIENCE_SECONDS
from support.programs import SCHEDULER

NODES = 5
ALL = range(1, NODES + 1)
PORT = 3002


def run(*words):
    subprocess.run(words, check=True)


class Spaces:
    """Five nodes, the last of which is the event log."""

    def __enter__(self):
        self.data = tempfile.mkdtemp(prefix="scheduler-namespaces-")
        with open(f"{self.data}/key", "w") as file:
            file.write(os.urandom(32).hex())
        self.processes = {}
        self.network = contextlib.ExitStack()
        try:
            self.network.enter_context(network(ALL))
            for node in ALL:
                self.start(node)
            until(lambda: leader(ALL) is not None, "a leader")
        except BaseException:
            self.__exit__()
            raise
        return self

    def start(self, node):
        cluster = ",".join(f"{each}={host(each)}:{PORT}" + ("/log" if each == NODES else "") for each in ALL)
        word = "log" if node == NODES else "node"
        command = [*inside(node), SCHEDULER, word, "--id", str(node), "--cluster", cluster]
        command += ["--data", f"{self.data}/{node}", "--listen", host(node), "--insecure-open", "--key-file", f"{self.data}/key"]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        self.processes[node] = process
        assert process.stdout.readline().startswith("READY scheduler "), "expected READY"

    def kill(self, node):
        self.processes[node].kill()
        self.processes[node].wait()

    def pause(self, node):
        self.processes[node].send_signal(signal.SIGSTOP)

    def resume(self, node):
        self.processes[node].send_signal(signal.SIGCONT)

    def cut(self, node):
        run("ip", "link", "set", f"out{node}", "down")

    def join(self, node):
        run("ip", "link", "set", f"out{node}", "up")

    def __exit__(self, *failure):
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)
            process.send_signal(signal.SIGTERM)
        for process in self.processes.values():
            process.wait(timeout=20)
        self.network.close()
        shutil.rmtree(self.data, ignore_errors=True)


def ask(node, method, path, value=None, key=None, timeout=10):
    connection = http.client.HTTPConnection(host(node), PORT, timeout=timeout)
    try:
        headers = {"Idempotency-Key": key} if key else {}
        connection.request(method, path, body=None if value is None else json.dumps(value), headers=headers)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read())
    finally:
        connection.close()


def until(holds, what):
    late = time.monotonic() + PATIENCE_SECONDS
    while True:
        with contextlib.suppress(OSError, ValueError):
            if holds():
                return
        assert time.monotonic() < late, what() if callable(what) else what
        time.sleep(0.1)


def leader(among):
    for node in among:
        with contextlib.suppress(OSError, ValueError):
            status, answer = ask(node, "GET", "/api/v1/nodes", timeout=2)
            found = [each for each in answer["nodes"] if each["role"] == "leader" and each["state"] == "alive"]
            if status == 200 and found:
                return int(found[0]["id"].split("-")[1])
    return None


def judge(acknowledged):
    """Each has one end, made by its last attempt, and every node says so."""
    for job in acknowledged:
        until(lambda: ask(3, "GET", f"/api/v1/jobs/{job}")[1]["state"] in ENDS, f"the end of {job}")
        seen = [ask(node, "GET", f"/api/v1/jobs/{job}")[1] for node in ALL]
        assert all(each == seen[0] for each in seen), seen
        ends = [event["what"] for event in seen[0]["history"] if event["what"] in ENDS]
        assert ends == ["finished"], seen[0]
        assert seen[0]["result"]["stdout"].split() == [job, str(seen[0]["attempt"])], seen[0]
