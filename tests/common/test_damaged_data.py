"""Programs refuse a log that has lost durable data, and compact their logs before a small disk is full."""

import hashlib
import json
import os
import shutil
import socket

import pytest
import requests
from dht.cluster.replicas import Cluster
from dht.disks import memory_disk
from faas.pythons import environment
from faas.server import Faas, pickled, sum_of, unpickled
from support import processes
from support.ports import free_ports
from support.processes import Process, stop
from support.programs import DHT, EXAMPLES, FAAS, SCHEDULER
from support.timeouts import QUICK_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

UNREADABLE = 5
MARK = "the-newest-write"
DISK_BYTES = 2 << 20
VALUE_BYTES = 50_000


def truncate(path):
    os.truncate(path, path.read_bytes().index(MARK.encode()))


def zero(path):
    with path.open("r+b") as file:
        file.write(bytes(4096))


DAMAGES = [truncate, os.remove, zero]


def newest_log(data):
    return next(path for path in data.rglob("*.log") if MARK.encode() in path.read_bytes())


def digest(value):
    return hashlib.sha256(value.encode()).hexdigest()


class Store:
    """A program that keeps only the latest values that were written to it."""

    def __init__(self, data):
        self.data = data
        self.port, self.other_port = free_ports(2)

    def spawn(self):
        # Each core has a log of its own, so the necessary disk space depends on the number of CPUs.
        cpus = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
        return Process(["taskset", "-c", cpus, *self.command()], env=environment())

    def start(self):
        process = self.spawn()
        until(self.is_ready, "the program to start")
        return process

    def is_ready(self):
        return self.send("GET", "/healthz") is not None

    def send(self, method, path, **options):
        response = requests.request(method, f"http://127.0.0.1:{self.port}{path}", timeout=WAIT_SECONDS_MAX, **options)
        if not response.ok:
            raise ConnectionError(response.status_code, response.text)
        return response.text


class FaasResults(Store):
    def command(self):
        options = ["--mode=local", "--workers=1", "--results-max=2"]
        return [FAAS, "serve", f"--port={self.port}", f"--data={self.data}", *options]

    def write(self, value):
        function = json.loads(self.send("POST", "/register_function", json={"name": "f", "payload": pickled(max)}))
        call = {"function_id": function["function_id"], "payload": pickled(((value, ""), {}))}
        self.task = json.loads(self.send("POST", "/execute_function", json=call))["task_id"]
        until(lambda: "COMPLETED" in self.send("GET", f"/status/{self.task}"), "the result")

    def has(self, value):
        answer = json.loads(self.send("GET", f"/result/{self.task}"))
        return unpickled(answer["result"]) == value


class SchedulerDefinitions(Store):
    def command(self):
        return [SCHEDULER, "serve", f"--port={self.port}", f"--link-port={self.other_port}", f"--data={self.data}"]

    def write(self, value):
        self.send("PUT", "/api/v1/definitions/file", json={"jobs": {"job": {"program": value}}})

    def has(self, value):
        return value in self.send("GET", "/api/v1/definitions/file")


class KeyValue(Store):
    def command(self):
        return [EXAMPLES / "key_value", self.data, f"127.0.0.1:{self.port}"]

    def ask(self, line):
        with socket.create_connection(("127.0.0.1", self.port), WAIT_SECONDS_MAX) as connection:
            connection.sendall(f"{line}\n".encode())
            return connection.makefile().readline().strip()

    def is_ready(self):
        return self.ask("get key")

    def write(self, value):
        assert self.ask(f"set key {value}") == "ok"

    def has(self, value):
        return self.ask("get key") == value


every_store = pytest.mark.parametrize("kind", [FaasResults, SchedulerDefinitions, KeyValue])


@every_store
def test_damaged_log_is_refused_until_it_is_restored(kind, tmp_path):
    store = kind(tmp_path / "data")
    process = store.start()
    store.write(MARK)
    stop(process)
    log = newest_log(store.data)
    backup = shutil.copy(log, tmp_path)
    for damage in DAMAGES:
        damage(log)
        # A refusal must not destroy the evidence, because a service manager starts the program again.
        for _ in range(2):
            process = store.spawn()
            assert process.wait(WAIT_SECONDS_MAX) == UNREADABLE, damage
            assert f"cannot use {store.data}" in process.logged()
        shutil.copy(backup, log)
    store.start()
    assert store.has(MARK)


@pytest.mark.parametrize("damage", DAMAGES)
def test_faas_reports_a_damaged_blob_and_accepts_it_again(damage, tmp_path):
    value = "x" * VALUE_BYTES + MARK
    path = f"/data/{digest(value)}"
    blob = tmp_path / "blobs" / digest(value)
    with Faas("--data", tmp_path, "--data-memory-max", "0", store="log") as faas:
        assert faas.http.put(faas.base + path, data=value).ok
        until(lambda: sum_of(faas, "faas_data_memory_bytes") == 0, "the blob to move to its file")
        faas.stop()
        damage(blob)
        faas.start()
        assert not faas.get(path).ok
        until(lambda: f"data {digest(value)} cannot be read" in faas.process.logged(), "the report")
        assert faas.http.put(faas.base + path, data=value).ok
        assert faas.get(path).text == value


def test_damaged_dht_node_is_refused_and_rejoins_empty_without_a_loss():
    with Cluster(DHT, *QUICK_ELECTIONS) as cluster:
        cluster.form()
        intact, damaged, lagging = cluster.members
        cluster.kill(lagging)
        until(lambda: cluster.ask(intact, "SET", "key", MARK) == b"OK", "a write to two nodes")
        cluster.kill(intact)
        cluster.kill(damaged)
        truncate(newest_log(cluster.data(damaged)))
        cluster.start(lagging)
        cluster.start(damaged)
        assert cluster.await_exit(damaged) == UNREADABLE
        shutil.rmtree(cluster.data(damaged))
        cluster.start(damaged)
        cluster.start(intact)
        cluster.settle()
        cluster.transfer(damaged)
        assert cluster.ask(damaged, "GET", "key") == MARK.encode()


@pytest.mark.root
@every_store
def test_small_disk_takes_writes_of_several_times_its_size(kind):
    with memory_disk(DISK_BYTES) as disk, processes.scope():
        store = kind(disk / "data")
        process = store.start()
        for end in (stop, Process.kill_tree, stop):
            for _ in range(DISK_BYTES // VALUE_BYTES + 1):
                value = os.urandom(VALUE_BYTES // 2).hex()
                store.write(value)
            end(process)
            process = store.start()
            assert store.has(value)
