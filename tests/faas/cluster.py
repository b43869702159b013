"""Restartable processes, and a cluster of them: three dht nodes, three faas services, three workers and a balancer."""

import contextlib
import http.client
import json
import os
import subprocess
import sys
from pathlib import Path

from support.ports import claim
from support.processes import Process, first_line
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.pythons import environment


def fetch(address, path):
    """Returns the body of a response with status 200, or None after any failure."""
    connection = http.client.HTTPConnection(address, timeout=10)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status == 200:
            return response.read().decode()
    return None


class Member(contextlib.AbstractContextManager):
    """A program that logs to `<name>.log` in `folder`. `keys` has the fields of the READY line printed at startup."""

    def __init__(self, folder, name, *command, **variables):
        self.name = name
        self.log = Path(folder, f"{name}.log")
        self.command = command
        # A killed process leaves its temporary files behind, so put them into `folder`, which is deleted later.
        self.env = environment(TMPDIR=str(folder), **variables)
        self.start()

    def start(self):
        self.process = Process(self.command, self.log, env=self.env, stdout=subprocess.PIPE, text=True)
        words = first_line(self.process).split()
        assert words[:1] == ["READY"], f"{self.name} did not start:\n{self.log.read_text()}"
        self.keys = dict(word.split("=", 1) for word in words[2:])

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()

    def __exit__(self, *_):
        self.kill()


class Cluster(contextlib.ExitStack):
    """Each server runs on one core, so that all of them fit into the default limit on locked memory."""

    def __init__(self, programs, folder):
        super().__init__()
        self.programs = programs
        self.folder = folder
        self.processes = []

    def start(self):
        self.nodes = self.start_nodes()
        self.wait_for_nodes()
        store = f"redis+sentinel://{listed(self.nodes, 'resp')}/mymaster"
        serve = ["faas", "serve", "--store", store, "-m", "pull"]
        self.services = [self.run(f"service-{n + 1}", *serve, "--port", claim(), "-p", claim()) for n in range(3)]
        worker = ["faas", "worker", "--python", sys.executable, 2]
        orders = [listed(self.services[n:] + self.services[:n], "dispatch") for n in range(3)]
        self.workers = [self.run(f"worker-{n + 1}", *worker, orders[n]) for n in range(3)]
        port = claim()
        balancer = ["balancer", "serve", "--port", port, "--admin-port", 0, "--data", self.folder / "balancer"]
        self.run("balancer", *balancer, "--replica-address", listed(self.services, "http"), "--health-path", "/healthz")
        self.address = f"127.0.0.1:{port}"
        self.wait_until_whole()

    def start_nodes(self):
        ports = sorted(((claim(), claim()) for _ in range(3)), key=lambda pair: pair[1])
        join = ["--join", ",".join(f"127.0.0.1:{port}@{link}" for port, link in ports)]
        nodes = []
        for number, (port, link) in enumerate(ports, 1):
            files = ["--data", self.folder / f"dht-{number}", "--key-file", self.folder / "key"]
            listen = ["--port", port, "--link-port", link, "--frame-port", 0, "--metrics-port", claim()]
            nodes.append(self.run(f"dht-{number}", "dht", "serve", *files, *listen, *join))
        return nodes

    def run(self, name, program, action, *options):
        cores = sorted(os.sched_getaffinity(0))
        if action == "serve":
            options += ("--cores", cores[len(self.processes) % len(cores)])
        self.processes.append(self.enter_context(Member(self.folder, name, self.programs / program, action, *options)))
        return self.processes[-1]

    def wait_for_nodes(self):
        status = [self.programs / "dht", "cluster", "status", "--server", listed(self.nodes, "resp")]
        status += ["--wait", f"{WAIT_SECONDS_MAX}s"]
        done = subprocess.run(status, capture_output=True, text=True, timeout=2 * WAIT_SECONDS_MAX, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def wait_until_whole(self):
        """Waits until the cluster can survive another failure."""
        for each in self.processes:
            assert each.process.poll() is None, f"{each.name} has exited by itself:\n{each.log.read_text()}"
        self.wait_for_nodes()
        until(lambda: all(fetch(service.keys["http"], "/readyz") for service in self.services), "the services")
        until(lambda: sum(map(connected_workers, self.services)) == len(self.workers), "the workers")
        self.tasks()

    def tasks(self):
        """Returns the store's task counters."""
        return json.loads(until(lambda: fetch(self.address, "/"), "a response through the balancer"))["tasks"]

    def leader(self):
        return until(
            lambda: [node for node in self.nodes if fetch(node.keys["metrics"], "/healthz/leader")], "a leader"
        )[0]


def listed(processes, key):
    return ",".join(process.keys[key] for process in processes)


def connected_workers(service):
    lines = (fetch(service.keys["http"], "/metrics") or "").splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("faas_workers{"))
