"""Tests `scheduler nodes add`, `remove` and `replace`, and `--join`, with real processes.

Usage: scheduler_resize.py PATH-OF-SCHEDULER [--full]

With --full, a node also joins from a snapshot of 200 MB.
"""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
import urllib.request
from collections.abc import Iterator
from typing import Any, Self
from unittest import mock

from support.ports import free_ports
from support.processes import ready
from support.programs import SCHEDULER
from support.waiting import until

from scheduler.server import PATIENCE_SECONDS

RELEASED = pathlib.Path(__file__).parents[2] / "tests/released"
REMOVED = "has been removed from its cluster"


def command(*words: str, program: str | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [SCHEDULER, *words], input=program, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
    )


def output(*words: str, program: str | None = None) -> str:
    done = command(*words, program=program)
    assert done.returncode == 0, done
    return done.stdout.strip()


def assert_refused(status: int, message: str, *words: str) -> None:
    done = command(*words)
    assert done.returncode == status and message in done.stderr, done


def listed(server: str) -> dict[str, Any]:
    return {node["id"]: node for node in json.loads(output("nodes", "--server", server, "--json"))["nodes"]}


def wait_for_members(server: str, count: int) -> str:
    """Waits until the cluster has `count` nodes that all vote. Returns the leader."""
    leaders: list[str] = []

    def is_settled() -> bool:
        nodes = listed(server).values()
        leaders[:] = [node["id"] for node in nodes if node["role"] == "leader"]
        return bool(leaders) and [(node["state"], node["waits"]) for node in nodes] == [("alive", None)] * count

    until(is_settled, lambda: listed(server))
    return leaders[0]


class Machines:
    """A set of named processes. Restarting a process reuses the command line with which it was first started."""

    def __enter__(self) -> Self:
        self.root = pathlib.Path(tempfile.mkdtemp(prefix="scheduler-resize-"))
        self.key = self.root / "key"
        self.key.write_text("a key that is long enough")
        self.words: dict[str, tuple[str, ...]] = {}
        self.address: dict[str, str] = {}
        self.processes: dict[str, subprocess.Popen[str]] = {}
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.processes)
        shutil.rmtree(self.root)

    def start(self, name: str, *words: str) -> str:
        line = [str(pathlib.Path(SCHEDULER).resolve()), *self.words.setdefault(name, words)]
        with (self.root / f"{name}.txt").open("w") as log:
            self.processes[name] = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=log, text=True, cwd=self.root)
        self.address[name] = ready(self.processes[name], "scheduler")[name]
        return self.address[name]

    def start_node(self, name: str, *words: str) -> str:
        shared = [f"--data={self.root / name}", f"--key-file={self.key}", "--tls-links=required"]
        return self.start(name, "node", *shared, *words)

    def found(self, count: int, *words: str) -> str:
        ids = range(1, count + 1)
        cluster = ",".join("{}=localhost:{}/{}".format(node, *free_ports(2)) for node in ids)
        for node in ids:
            self.start_node(f"node-{node}", f"--id={node}", f"--cluster={cluster}", *words)
        return self.address["node-1"]

    def join(self, name: str, server: str) -> str:
        port, link = free_ports(2)
        return self.start_node(name, f"--join={server}", f"--port={port}", f"--link-port={link}")

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.communicate()

    def assert_exits(self, name: str, status: int, message: str) -> None:
        assert self.processes[name].wait(PATIENCE_SECONDS) == status
        assert message in (self.root / f"{name}.txt").read_text()
        self.kill(name)


@contextlib.contextmanager
def load(server: str) -> Iterator[None]:
    """Submits jobs while the block runs, and then checks the result of each acknowledged job."""
    jobs: list[str] = []
    stop = threading.Event()

    def submit() -> None:
        while not stop.wait(0.1):
            done = command("submit", "--server", server, "--interpreter", "sh", "-", program="sleep 0.2; echo $JOB_ID")
            jobs.extend(done.stdout.split())

    with concurrent.futures.ThreadPoolExecutor() as pool:
        submitting = pool.submit(submit)
        try:
            until(lambda: jobs, "the first job")
            yield
        finally:
            stop.set()
        submitting.result()
    for job in jobs:
        assert output("result", "--server", server, "--wait", job) == job


def test_three_nodes_grow_to_five_and_shrink_under_load_and_kills() -> None:
    with Machines() as machines:
        first = machines.found(3)
        page = machines.start("client", "client", "--port=0", f"--nodes={first}")
        with load(page):
            machines.join("node-4", page)
            machines.join("node-5", machines.address["node-2"])
            machines.kill("node-1", "node-5")
            machines.start("node-5")
            machines.start("node-1")
            wait_for_members(page, 5)
            # `page` is the address of `scheduler client`, whose --nodes option lists only node-1. That process must
            # keep working after node-1 is removed.
            assert output("nodes", "remove", "node-1", "--server", page) == "node-1 was removed."
            machines.assert_exits("node-1", 2, REMOVED)
            assert_refused(2, REMOVED, *machines.words["node-1"])
            dead = wait_for_members(page, 4)
            machines.kill(dead)
            output("nodes", "remove", machines.address[dead], "--server", page)
            remaining = list(listed(page).keys() - {dead})
            machines.kill(*remaining)
            for name in remaining:
                machines.start(name)
            assert_refused(2, REMOVED, *machines.words[dead])
            wait_for_members(page, 3)


def test_the_only_node_is_replaced_after_its_job_has_ended() -> None:
    with Machines() as machines:
        old = machines.found(1)
        wait_for_members(old, 1)
        gate = machines.root / "gate"
        script = f"echo started; until [ -e {gate} ]; do sleep 0.1; done"
        job = output("submit", "--server", old, "--interpreter", "sh", "-", program=script)
        assert_refused(1, "first add a node", "nodes", "remove", "1", "--server", old)
        assert_refused(1, "there is no node", "nodes", "remove", "node-7", "--server", old)
        assert_refused(2, f"a copy of {machines.key}", "node", "--join", old, f"--data={machines.root / 'keyless'}")
        assert_refused(5, "not empty", "node", "--join", old, f"--data={machines.root / 'node-1'}")
        until(lambda: "started" in output("logs", "--server", old, job), "the job to start")
        advice = output("nodes", "replace", "node-1", "localhost:{}/{}".format(*free_ports(2)), "--server", old)
        new = machines.start("node-2", *next(line for line in advice.splitlines() if "--join" in line).split()[1:])
        until(lambda: listed(old)["node-1"]["waits"] == "waits for 1 running job", lambda: listed(old))
        gate.touch()
        machines.assert_exits("node-1", 2, REMOVED)
        shown = json.loads(output("show", "--server", new, "--wait", job))
        assert (shown["state"], shown["worker"]) == ("finished", "node-1"), shown


def test_the_only_founder_rejoins_with_an_empty_disk() -> None:
    with Machines() as machines:
        first = machines.found(1)
        second = machines.join("node-2", first)
        machines.join("node-3", first)
        wait_for_members(second, 3)
        machines.kill("node-1")
        shutil.rmtree(machines.root / "node-1")
        words = machines.words.pop("node-1")
        assert_refused(5, "instead of --cluster", *words)
        shutil.rmtree(machines.root / "node-1")
        port, link = words[-1].rsplit(":", 1)[1].split("/")
        machines.start_node("node-1", f"--join={second}", f"--port={port}", f"--link-port={link}")
        wait_for_members(first, 3)


def test_up_grows_from_released_data_and_restarts_on_other_ports() -> None:
    with Machines() as machines:
        with tarfile.open(RELEASED / "9e792de/scheduler.tar.xz") as archive:
            archive.extractall(machines.root / "up", filter="data")
        data = next(machines.root.glob("up/**/members")).parent
        size = len((data / "members").read_text().split())
        machines.key = data / "cluster.key"
        up = ["up", "--port=0", f"--workers={size - 2}", f"--data={data}", "--result-ttl=1000000h"]
        page = machines.start("client", *up)
        new = machines.start_node(f"node-{size + 1}", f"--join={page}", "--result-ttl=1000000h")
        leader = wait_for_members(page, size + 1)
        output("nodes", "remove", leader, "--server", listed(page)[leader]["address"])
        until((data / leader / "removed").exists, "the removed node to exit")
        machines.processes["client"].terminate()
        machines.assert_exits("client", 0, "")
        page = machines.start("client")
        wait_for_members(page, size)
        wait_for_members(new, size)
        assert "finished" in output("list", "--server", new)


def test_up_warns_that_another_number_of_workers_is_another_cluster() -> None:
    with tempfile.TemporaryDirectory() as state, mock.patch.dict(os.environ, XDG_STATE_HOME=state):
        pathlib.Path(state, "ringwise/scheduler-3").mkdir(parents=True)
        # The dangling symbolic link makes the start-up fail before the nodes bind their fixed ports.
        pathlib.Path(state, "ringwise/scheduler-4").symlink_to("absent")
        assert_refused(5, "`scheduler up --workers 3`", "up", "--workers=4", f"--port={free_ports(1)[0]}")


if "--full" in sys.argv:

    def test_a_node_joins_from_a_large_snapshot() -> None:
        with Machines() as machines:
            first = machines.found(1, "--snapshot-every=11000")
            wait_for_members(first, 1)
            # No node has enough CPUs for these jobs, so they stay queued. Their number exceeds the number of log
            # entries that the leader keeps, so the new node must receive a snapshot.
            body = json.dumps({"program": "", "stdin": "x" * 18000, "cpu": 1000}).encode()
            with concurrent.futures.ThreadPoolExecutor(16) as pool:
                list(
                    pool.map(
                        lambda _: urllib.request.urlopen(f"http://{first}/api/v1/jobs", body).close(), range(11100)
                    )
                )
            new = machines.join("node-2", first)
            wait = [SCHEDULER, "nodes", "add", new, "--wait", "--server", first]
            subprocess.run(wait, check=True, timeout=10 * PATIENCE_SECONDS)
            output("nodes", "remove", "node-1", "--server", first)
            machines.kill("node-2")
            machines.start("node-2")
            wait_for_members(new, 1)
            assert json.loads(output("list", "--server", new, "--json"))["count"] == 11100
