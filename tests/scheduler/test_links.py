"""Tests the mutual TLS between scheduler nodes.

    scheduler_links.py SCHEDULER [OLDER_SCHEDULER]

OLDER_SCHEDULER is a release without TLS between nodes. If it is omitted, SCHEDULER with `--tls-links off` acts as that
release.
"""

import os
import re
import sys

import requests
from dht.cluster.replicas import FIRST_THREE, PORT, Processes
from support.certificates import Authority
from support.ports import own_host
from support.programs import SCHEDULER
from support.relay import Relay
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

LINK_PORT = PORT + 1
RELAY_PORT = PORT + 2
NEW = [SCHEDULER, "node"]
OLD = [sys.argv[2], "node"] if sys.argv[2:] else [*NEW, "--tls-links", "off"]


class Nodes(Processes):
    """Three nodes whose links go through a TCP proxy (`relay`), which records the traffic."""

    def __enter__(self):
        super().__enter__()
        self.key = self.folder / "key"
        self.key.write_text(os.urandom(32).hex())
        self.hosts = {node: own_host() for node in FIRST_THREE}
        self.relay = Relay()
        for host in self.hosts.values():
            self.relay.forward((host, RELAY_PORT), (host, LINK_PORT))
        return self

    def launch(self, node, *command):
        if node in self.processes:
            self.kill(node)
        cluster = ",".join(f"{n}={at}:{PORT}/{LINK_PORT if n == node else RELAY_PORT}" for n, at in self.hosts.items())
        options = ["--id", node, "--cluster", cluster, "--data", self.data(node), "--key-file", self.key]
        self.spawn(node, [*command, *options])

    def request(self, method, path, **more):
        return requests.request(method, f"http://{self.hosts[1]}:{PORT}{path}", timeout=WAIT_SECONDS_MAX, **more)

    def await_links(self, encrypted, plain):
        pattern = re.compile(r"^reactor_links_(\w+)\S* (\d+)", re.MULTILINE)
        expected = {"encrypted": str(encrypted), "plain": str(plain)}
        until(lambda: dict(pattern.findall(self.request("GET", "/metrics").text)) == expected, f"links: {expected}")

    def submit(self, text):
        until(lambda: self.request("POST", "/api/v1/jobs", json={"program": f"# {text}"}).ok, "a job to be stored")


def test_an_upgraded_cluster_encrypts_jobs_and_refuses_plain_and_foreign_nodes():
    with Nodes() as nodes:
        for node in FIRST_THREE:
            nodes.launch(node, *OLD)
        for node in FIRST_THREE:
            nodes.launch(node, *NEW)
            nodes.await_links(encrypted=node - 1, plain=3 - node)
            nodes.submit(f"{node} nodes are upgraded")
        assert nodes.relay.has_seen("1 nodes are upgraded")
        assert not nodes.relay.has_seen("3 nodes are upgraded")

        authority = Authority()
        cert, key = authority.issue("node")
        foreign = [*NEW, "--tls-cluster-ca", authority.cert, "--tls-cluster-cert", cert, "--tls-cluster-key", key]
        for command, warning in [(OLD, "accepts only encrypted links"), (foreign, "a TLS connection")]:
            nodes.launch(3, *command)
            until(lambda warning=warning: warning in nodes.log(1).read_text(), warning)
            nodes.await_links(encrypted=1, plain=0)
