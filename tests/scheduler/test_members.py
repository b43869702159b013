"""Tests how scheduler nodes handle a changed member list, the data of another cluster, and a replaced disk.

It also checks that the commands report when a job's output is truncated.

Usage: scheduler_members.py PATH-OF-SCHEDULER
"""

import json
import pathlib
import shutil
import subprocess
import tempfile

from support.ports import free_ports
from support.processes import ready
from support.programs import SCHEDULER
from support.waiting import until

from scheduler.server import PATIENCE_SECONDS, Scheduler

# A program exits with this status if it cannot use its data directory.
UNREADABLE = 5
THREE = (1, 2, 3)


def command(*words, program=None):
    return subprocess.run(
        [SCHEDULER, *words], input=program, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
    )


class Nodes:
    """Nodes that are started one by one, as on several machines."""

    def __enter__(self):
        self.data = pathlib.Path(tempfile.mkdtemp(prefix="scheduler-members-"))
        self.ports = free_ports(10)
        self.processes = {}
        return self

    def __exit__(self, *_):
        self.kill(*self.processes)
        shutil.rmtree(self.data)

    def words(self, node, members, data=None):
        cluster = ",".join(f"{n}=127.0.0.1:{self.ports[n - 1]}/{self.ports[n + 4]}" for n in members)
        return ["node", "--id", str(node), "--cluster", cluster, "--data", str(data or self.data / str(node))]

    def start(self, *nodes, members=THREE):
        for node in nodes:
            words = [SCHEDULER, *self.words(node, members)]
            self.processes[node] = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
            ready(self.processes[node], "scheduler")

    def kill(self, *nodes):
        for node in nodes:
            process = self.processes.pop(node)
            process.kill()
            process.communicate()

    def ask(self, node, verb, *words, program=None):
        return command(verb, "--server", f"127.0.0.1:{self.ports[node - 1]}", *words, program=program)

    def wait_until_alive(self, node):
        def all_alive():
            table = self.ask(node, "nodes").stdout
            return table.count("alive") == len(THREE) and "leader" in table

        until(all_alive, "all nodes to be alive")

    def submit(self, node, key):
        def attempt():
            return self.ask(node, "submit", "--key", key, "--interpreter", "sh", "-", program="true")

        until(lambda: attempt().returncode == 0, "a job to be acknowledged")
        return key

    def assert_has(self, node, keys):
        def stored():
            listed = self.ask(node, "list", "--json")
            return listed.returncode == 0 and {job["key"] for job in json.loads(listed.stdout)["jobs"]} == set(keys)

        until(stored, f"node {node} to have {keys}")

    def assert_refused(self, node, members, message, data=None):
        done = command(*self.words(node, members, data))
        assert done.returncode == UNREADABLE and message in done.stderr, done


def test_every_disk_can_be_replaced_in_turn():
    with Nodes() as nodes:
        nodes.start(*THREE)
        jobs = []
        # Node 1 is the initial leader, so the first disk to be replaced is the leader's.
        for node in THREE:
            jobs.append(nodes.submit(node, f"before-{node}"))
            nodes.kill(node)
            shutil.rmtree(nodes.data / str(node))
            nodes.start(node)
            nodes.wait_until_alive(node)
            nodes.assert_has(node, jobs)


def test_changed_members_are_refused_but_changed_addresses_are_accepted():
    with Nodes() as nodes:
        nodes.start(*THREE)
        nodes.wait_until_alive(1)
        jobs = [nodes.submit(node, f"at-{node}") for node in THREE]
        nodes.kill(*THREE)
        for members in [(1, 2, 3, 4, 5), (1, 2), (1, 4, 5)]:
            nodes.assert_refused(1, members, "a cluster of nodes 1, 2, 3, but --cluster names")
        nodes.assert_refused(1, THREE, "belongs to node 2", data=nodes.data / "2")
        nodes.ports = free_ports(10)
        nodes.start(*THREE, members=(3, 1, 2))
        nodes.assert_has(3, jobs)


def test_data_of_another_cluster_is_refused():
    with Nodes() as ours, Nodes() as theirs:
        theirs.start(*THREE)
        theirs.submit(3, "theirs")
        theirs.kill(*THREE)
        ours.start(*THREE)
        jobs = [ours.submit(node, f"at-{node}") for node in THREE]
        ours.kill(3)
        ours.assert_refused(3, THREE, "a different cluster from that of nodes 1, 2", data=theirs.data / "3")
        ours.assert_has(1, [*jobs, ours.submit(1, "after")])


def test_every_command_reports_truncated_output():
    with Scheduler(workers=1) as scheduler:
        scheduler.settled()

        def errors(verb, *words, program=None):
            return command(verb, "--server", ":".join(map(str, scheduler.client)), *words, program=program).stderr

        submit = ("submit", "--interpreter", "sh", "--wait", "-")
        assert "truncated" not in errors(*submit, program="seq 10")
        assert "standard output is truncated" in errors(*submit, program="seq 100000")
        assert "standard error is truncated" in errors(*submit, program="seq 100000 >&2")

        job = scheduler.send("seq 100000; exit 1", interpreter="sh", retries=5, retry_delay_s=0.01)
        last = scheduler.wait(job)["attempt"]
        for words in [
            ["result"],
            ["result", "--wait"],
            ["result", "--follow"],
            ["logs"],
            ["logs", "--follow"],
            ["logs", "--attempt", str(last - 1)],
            ["show"],
        ]:
            assert "standard output is truncated" in errors(*words, job), words
        assert "was not kept" in errors("logs", "--attempt", "1", job)
        assert "standard output is truncated" in errors("retry", "--wait", job)

        job = scheduler.send("seq 100000; sleep 60", interpreter="sh")
        until(lambda: "standard output is truncated" in errors("logs", job), "truncated output of a running job")
        scheduler.json("POST", f"/api/v1/jobs/{job}/cancel")
        until(lambda: "standard output is truncated" in errors("result", job), "truncated output of a cancelled job")
