"""Runs a pipeline of five jobs as an ordinary user. The jobs pass files to each other. During the run, the leader and a
worker are killed, and the cluster grows from three nodes to five and then loses two of its original nodes.

Usage: scheduler_scenario.py PATH-OF-SCHEDULER [--full]

The input has 6 MB, or 500 MB with --full. After its work, each job waits at a gate: it does not exit until the test
creates a certain file. Every fault therefore hits a running pipeline, however fast the machine is.
"""

import hashlib
import random
import shutil
import sys
import time

from scheduler.files import FOUNDERS, Cluster, wait_until

MEGABYTES = 500 if "--full" in sys.argv else 6

# The command, the prerequisites and the outputs of each job.
JOBS = {
    "split": ("mkdir parts; split -n 7 source.bin parts/", [], ["parts"]),
    "compress": ("tar c parts | gzip -1 > parts.tgz", ["split"], ["parts.tgz"]),
    "checksum": ("sha256sum parts/* > sums", ["split"], ["sums"]),
    "restore": ("tar xf parts.tgz; sha256sum -c sums; cat parts/* > all.bin", ["compress", "checksum"], ["all.bin"]),
    "report": ("sha256sum all.bin > report.txt", ["restore"], ["report.txt"]),
}


def write_pipeline(cluster):
    """Writes the job definitions and the pipeline's input file, and returns the input's SHA-256."""
    with (cluster.home / "pipeline.toml").open("w") as file:
        for name, (command, after, outputs) in JOBS.items():
            gate = f"touch ~/{name}.done; until [ -e ~/{name}.open ]; do sleep 0.05; done"
            file.write(f"[job.{name}]\ncommand = 'set -e; {command}; {gate}'\ntimeout = '1h'\n")
            file.write(f"after = {after}\n" if after else "inputs = ['source.bin']\n")
            file.write(f"outputs = {outputs}\n")
    digest = hashlib.sha256()
    with (cluster.home / "source.bin").open("wb") as file:
        for seed in range(MEGABYTES):
            block = random.Random(seed).randbytes(1_000_000)
            digest.update(block)
            file.write(block)
    return digest.hexdigest()


def number(name):
    return int(name.removeprefix("node-"))


class Pipeline(Cluster):
    def job(self, name):
        found = []
        wait_until(lambda: found.extend(self.query(f"jobs?name={name}")["jobs"]) or found, name)
        return self.query(f"jobs/{found[0]['id']}")

    def leader(self):
        def leaders():
            return [node for node in self.query("nodes")["nodes"] if node["role"] == "leader"]

        found = []
        wait_until(lambda: found.extend(leaders()) or found, "a leader")
        return number(found[0]["id"])

    def reach_gate(self, name):
        def is_there():
            job = self.job(name)
            assert job["state"] in ("accepted", "assigned", "running"), job
            return job["state"] == "running" and (self.home / f"{name}.done").exists()

        wait_until(is_there, f"the work of {name}")

    def open_gate(self, name):
        (self.home / f"{name}.open").touch()

    def kill_leader_during_upload(self):
        self.reach_gate("split")
        leader = self.leader()
        before = self.chunks(leader)
        self.open_gate("split")
        wait_until(lambda: self.chunks(leader) - before, "the first chunk of the outputs")
        self.kill(leader)
        self.reach_gate("compress")
        self.start(leader)
        self.wait_for_members(*FOUNDERS)

    def kill_worker(self):
        worker = number(self.job("compress")["worker"])
        self.kill(worker)
        self.open_gate("compress")
        self.open_gate("checksum")
        self.start(worker)

    def grow(self):
        self.start(4)
        self.start(5)
        self.wait_for_members(*FOUNDERS, 4, 5)

    def shrink(self):
        self.reach_gate("restore")
        self.run("nodes", "remove", "--no-wait", "node-1")
        self.run("nodes", "remove", "--no-wait", "node-2")
        self.open_gate("restore")
        self.wait_for_members(3, 4, 5)
        for node in (1, 2):
            self.kill(node)
            shutil.rmtree(self.home / f"node-{node}")

    def finish_without_original_nodes(self):
        self.kill(3)
        self.open_gate("report")
        self.run("fetch", "--wait", self.job("report")["id"])


def test_pipeline_survives_kills_and_membership_changes():
    with Pipeline() as cluster:
        expected = write_pipeline(cluster)
        began = time.monotonic()
        cluster.run("apply", "pipeline.toml")
        (cluster.home / "source.bin").unlink()
        cluster.run("run", "pipeline")
        faults = [cluster.kill_leader_during_upload, cluster.kill_worker, cluster.grow, cluster.shrink]
        for step in [*faults, cluster.finish_without_original_nodes]:
            step()
            print(f"  {time.monotonic() - began:6.1f} s  {step.__name__}", flush=True)

        jobs = {name: cluster.job(name) for name in JOBS}
        assert all(job["state"] == "finished" for job in jobs.values()), jobs
        assert jobs["compress"]["attempt"] > 1, jobs["compress"]
        assert (cluster.home / "report.txt").read_text() == f"{expected}  all.bin\n"
        restored = cluster.get(f"/api/v1/jobs/{jobs['restore']['id']}/files/all.bin")
        assert hashlib.sha256(restored).hexdigest() == expected
        # Only nodes 4 and 5 remain, and these files were stored before either of them joined.
        cluster.run("fetch", jobs["split"]["id"], "parts")
        assert b"".join(part.read_bytes() for part in sorted(cluster.home.glob("parts/*"))) == restored
        for node, process in cluster.processes.items():
            with open(f"/proc/{process.pid}/status") as status:
                peak = next(int(line.split()[1]) for line in status if line.startswith("VmHWM"))
            print(f"  peak memory of {f'node {node}' if node else 'the client page'}: {peak >> 10} MiB")
        print(f"  {MEGABYTES} MB verified; attempts:", {name: job["attempt"] for name, job in jobs.items()})
