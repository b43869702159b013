"""Runs a pipeline of five jobs as an ordinary user. The jobs pass files to each other. During the run, the leader and a
worker are killed, and the cluster grows from three nodes to five and then loses two of its original nodes.

The input has 6 MB, or 500 MB with --full. After its work, each job waits at a gate: it does not exit until the test
creates a certain file. Every fault therefore hits a running pipeline, however fast the machine is.
"""

import hashlib
import random
import shutil

from support.timeouts import QUICK_LEASES
from support.waiting import until

from scheduler.cluster import FOUNDERS, Cluster, number

# The command, the prerequisites and the outputs of each job.
JOBS = {
    "split": ("mkdir parts; split -n 7 source.bin parts/", [], ["parts"]),
    "compress": ("tar c parts | gzip -1 > parts.tgz", ["split"], ["parts.tgz"]),
    "checksum": ("sha256sum parts/* > sums", ["split"], ["sums"]),
    "restore": ("tar xf parts.tgz; sha256sum -c sums; cat parts/* > all.bin", ["compress", "checksum"], ["all.bin"]),
    "report": ("sha256sum all.bin > report.txt", ["restore"], ["report.txt"]),
}


def write_pipeline(cluster, megabytes):
    """Writes the job definitions and the pipeline's input file, and returns the input's SHA-256."""
    with (cluster.home / "pipeline.toml").open("w") as file:
        for name, (command, after, outputs) in JOBS.items():
            gate = f"touch ~/{name}.done; until [ -e ~/{name}.open ]; do sleep 0.05; done"
            file.write(f"[job.{name}]\ncommand = 'set -e; {command}; {gate}'\ntimeout = '1h'\n")
            file.write(f"after = {after}\n" if after else "inputs = ['source.bin']\n")
            file.write(f"outputs = {outputs}\n")
    digest = hashlib.sha256()
    with (cluster.home / "source.bin").open("wb") as file:
        for seed in range(megabytes):
            block = random.Random(seed).randbytes(1_000_000)
            digest.update(block)
            file.write(block)
    return digest.hexdigest()


class Pipeline(Cluster):
    def job(self, name):
        found = until(lambda: self.query(f"jobs?name={name}")["jobs"], name)
        return self.query(f"jobs/{found[0]['id']}")

    def reach_gate(self, name):
        def is_there():
            job = self.job(name)
            assert job["state"] in ("accepted", "assigned", "running"), job
            return job["state"] == "running" and (self.home / f"{name}.done").exists()

        until(is_there, f"the work of {name}", self.seconds_max)

    def open_gate(self, name):
        (self.home / f"{name}.open").touch()

    def kill_leader_during_upload(self):
        self.reach_gate("split")
        leader = self.wait_for_members(*FOUNDERS)
        before = self.chunks(leader)
        self.open_gate("split")
        until(lambda: self.chunks(leader) - before, "the first chunk of the outputs", self.seconds_max)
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
        self.join(4, "--id=4")
        self.join(5, "--id=5")
        self.wait_for_members(*FOUNDERS, 4, 5)

    def shrink(self):
        self.reach_gate("restore")
        self.run("nodes", "remove", "--no-wait", "node-1")
        self.run("nodes", "remove", "--no-wait", "node-2")
        self.open_gate("restore")
        self.wait_for_members(3, 4, 5)
        for node in (1, 2):
            self.kill(node)
            shutil.rmtree(self.data_of(node))

    def finish_without_original_nodes(self):
        self.kill(3)
        self.open_gate("report")
        self.run("fetch", "--wait", self.job("report")["id"])


def test_pipeline_survives_kills_and_membership_changes(full):
    megabytes = 500 if full else 6
    with Pipeline(*QUICK_LEASES, is_unprivileged=True) as cluster:
        cluster.seconds_max *= 10 if full else 1
        cluster.form()
        expected = write_pipeline(cluster, megabytes)
        cluster.run("apply", "pipeline.toml")
        (cluster.home / "source.bin").unlink()
        cluster.run("run", "pipeline")
        cluster.kill_leader_during_upload()
        cluster.kill_worker()
        cluster.grow()
        cluster.shrink()
        cluster.finish_without_original_nodes()

        jobs = {name: cluster.job(name) for name in JOBS}
        assert all(job["state"] == "finished" for job in jobs.values()), jobs
        assert jobs["compress"]["attempt"] > 1, jobs["compress"]
        assert (cluster.home / "report.txt").read_text() == f"{expected}  all.bin\n"
        restored = cluster.get(f"/api/v1/jobs/{jobs['restore']['id']}/files/all.bin")
        assert hashlib.sha256(restored).hexdigest() == expected
        # Only nodes 4 and 5 remain, and these files were stored before either of them joined.
        cluster.run("fetch", jobs["split"]["id"], "parts")
        assert b"".join(part.read_bytes() for part in sorted(cluster.home.glob("parts/*"))) == restored
