"""Tests the mutual TLS between scheduler nodes."""

import re

import pytest
import requests
from support.certificates import Authority
from support.ports import own_host
from support.programs import SCHEDULER
from support.relay import Relay
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import FOUNDERS, Cluster

PORT, LINK_PORT, RELAY_PORT = 4379, 4380, 4381
NEW = [SCHEDULER, "node"]


@pytest.fixture(params=["current", "older"])
def plain(request):
    """The command of a node without TLS between nodes."""
    program = request.getfixturevalue("older") / "scheduler" if request.param == "older" else SCHEDULER
    return [program, "node", "--tls-links", "off"]


class Nodes(Cluster):
    """Three nodes whose links go through a TCP proxy (`relay`), which records the traffic."""

    def __init__(self):
        super().__init__()
        self.hosts = {node: own_host() for node in FOUNDERS}
        self.relay = self.enter_context(Relay())
        for host in self.hosts.values():
            self.relay.forward((host, RELAY_PORT), (host, LINK_PORT))

    def __exit__(self, *failure):
        super().__exit__(*failure)
        self.relay.close()

    def launch(self, node, program, *words):
        if node in self.processes:
            self.kill(node)
        cluster = ",".join(f"{n}={at}:{PORT}/{LINK_PORT if n == node else RELAY_PORT}" for n, at in self.hosts.items())
        options = ["--id", node, "--cluster", cluster, "--data", self.data_of(node), "--key-file", self.key]
        self.start(node, *words, *options, program=[program])

    def request(self, method, path, **more):
        return requests.request(method, f"http://{self.hosts[1]}:{PORT}{path}", timeout=WAIT_SECONDS_MAX, **more)

    def await_links(self, encrypted, plain):
        pattern = re.compile(r"^reactor_links_(\w+)\S* (\d+)", re.MULTILINE)
        expected = {"encrypted": str(encrypted), "plain": str(plain)}
        until(lambda: dict(pattern.findall(self.request("GET", "/metrics").text)) == expected, f"links: {expected}")

    def store(self, text):
        until(lambda: self.request("POST", "/api/v1/jobs", json={"program": f"# {text}"}).ok, "a job to be stored")


def test_an_upgraded_cluster_encrypts_jobs_and_refuses_plain_and_foreign_nodes(plain):
    with Nodes() as nodes:
        for node in FOUNDERS:
            nodes.launch(node, *plain)
        for node in FOUNDERS:
            nodes.launch(node, *NEW)
            nodes.await_links(encrypted=node - 1, plain=3 - node)
            nodes.store(f"{node} nodes are upgraded")
        assert nodes.relay.has_seen("1 nodes are upgraded")
        assert not nodes.relay.has_seen("3 nodes are upgraded")

        authority = Authority()
        cert, key = authority.issue("node")
        foreign = [*NEW, "--tls-cluster-ca", authority.cert, "--tls-cluster-cert", cert, "--tls-cluster-key", key]
        for command, warning in [(plain, "accepts only encrypted links"), (foreign, "a TLS connection")]:
            nodes.launch(3, *command)
            until(lambda warning=warning: warning in nodes.processes[1].logged(), warning)
            nodes.await_links(encrypted=1, plain=0)
