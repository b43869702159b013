"""Runs scripts/container/kubernetes.yaml as Kubernetes would, but with processes: its command line, probes and order.

The pods' names are in a private hosts file, so the tests need root.
"""

import contextlib
import re
import shutil
import socket
import subprocess
import urllib.request

import pytest
import yaml
from support.programs import DHT, ROOT
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import Processes
from dht.disks import command

pytestmark = pytest.mark.usefixtures("own_network")

PODS = range(3)
PASSWORD = "correct-horse"


class StatefulSet(Processes):
    def __init__(self):
        manifests = list(yaml.safe_load_all((ROOT / "scripts/container/kubernetes.yaml").read_text()))
        [spec] = [manifest["spec"] for manifest in manifests if manifest["kind"] == "StatefulSet"]
        self.service = spec["serviceName"]
        [names] = [manifest["spec"] for manifest in manifests if manifest["metadata"]["name"] == self.service]
        assert spec["podManagementPolicy"] == "Parallel" and names["publishNotReadyAddresses"], "no pod would start"
        assert spec["replicas"] == len(PODS)
        [self.container] = spec["template"]["spec"]["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        self.hosts = {pod: f"127.0.1.{pod + 1}" for pod in PODS}

    def publish_names(self, wrong_host=None):
        lines = [f"{wrong_host or host} dht-{pod}.{self.service}.shop.svc\n" for pod, host in self.hosts.items()]
        (self.folder / "hosts").write_text("".join(lines))

    def start(self, pod):
        fields = {"metadata.name": f"dht-{pod}", "metadata.namespace": "shop"}
        values = {it["name"]: fields[it["valueFrom"]["fieldRef"]["fieldPath"]] for it in self.container["env"]}
        words = [re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], word) for word in self.container["args"]]
        words = [word.replace("/secrets", str(self.folder / "secrets")) for word in words]
        # The image sets the first two variables, to the pod's own network and volume.
        image = {"RINGWISE_LISTEN": self.hosts[pod], "RINGWISE_DATA": f"data-{pod}"}
        self.spawn(pod, [DHT, *words, "--log-segment=1mb"], env=image, cwd=self.folder)
        self.await_ready(pod)
        port = self.ports[self.container["livenessProbe"]["tcpSocket"]["port"]]
        socket.create_connection((self.hosts[pod], port)).close()

    def delete(self, pod, *, with_volume=False):
        self.stop(pod)
        if with_volume:
            shutil.rmtree(self.data(pod))

    def is_ready(self, pod):
        probe = self.container["readinessProbe"]["httpGet"]
        url = f"http://{self.hosts[pod]}:{self.ports[probe['port']]}{probe['path']}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=WAIT_SECONDS_MAX):
            return True
        return False

    def wait_until_ready(self, *pods):
        until(lambda: all(map(self.is_ready, pods)), f"the pods {pods} to be ready")

    def ask(self, pod, *words):
        with Wire((self.hosts[pod], self.ports["redis"])) as wire:
            wire.ask("AUTH", PASSWORD)
            return decoded(wire.ask(*words))

    def expect(self, pod, request, reply):
        until(lambda: self.ask(pod, *request.split()) == reply, f"the reply {reply} to {request}")

    def administer(self, words, pods):
        servers = [f"--server={self.hosts[pod]}" for pod in pods]
        line = [DHT, "cluster", *words.split(), "--auth-file=secrets/users", *servers]
        return subprocess.run(
            line, cwd=self.folder, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False
        )


@pytest.fixture
def pods():
    with StatefulSet() as pods, contextlib.ExitStack() as stack:
        (pods.folder / "secrets").mkdir()
        (pods.folder / "secrets/cluster.key").write_text("the key of this test cluster")
        (pods.folder / "secrets/users").write_text(PASSWORD)
        pods.publish_names()
        (pods.folder / "nsswitch.conf").write_text("hosts: files\n")
        for name in ("hosts", "nsswitch.conf"):
            command("mount", "--bind", str(pods.folder / name), f"/etc/{name}")
            stack.callback(command, "umount", "--lazy", f"/etc/{name}")
        for pod in reversed(PODS):
            pods.start(pod)
        pods.wait_until_ready(*PODS)
        pods.expect(0, "SET apples 5", b"OK")
        yield pods


def test_an_update_that_replaces_every_volume_loses_nothing(pods):
    pods.expect(0, "SETRANGE padding 1000000 x", 1_000_001)
    for pod in reversed(PODS):
        pods.delete(pod, with_volume=True)
        pods.start(pod)
        pods.wait_until_ready(pod)
    pods.expect(0, "GET apples", b"5")


def test_empty_pods_wait_for_the_last_copy(pods):
    pods.expect(0, "WAIT 2 1000", 2)
    for pod in PODS:
        pods.delete(pod, with_volume=pod < 2)
    pods.start(0)
    pods.start(1)
    pods.await_log(0, "dht-2.dht-nodes.shop.svc:16379 does not answer")
    assert pods.ask(0, "GET", "apples").startswith(b"CLUSTERDOWN")
    pods.start(2)
    assert not any(map(pods.is_ready, PODS))
    pods.administer("recover --accept-data-loss", [2]).check_returncode()
    pods.wait_until_ready(*PODS)
    pods.expect(0, "GET apples", b"5")


def test_pods_link_again_once_their_names_are_correct(pods):
    def shows(text):
        return text in pods.administer("status", PODS).stdout

    pods.delete(1)
    pods.delete(2)
    pods.hosts[1], pods.hosts[2] = pods.hosts[2], pods.hosts[1]
    pods.publish_names(wrong_host=pods.hosts[0])
    pods.start(1)
    pods.start(2)
    until(lambda: shows("have no link to each other"), "the status to show the missing link")
    assert not shows("survives the failure")
    pods.publish_names()
    until(lambda: shows("survives the failure of any one node"), "the status to show a healthy cluster")
    pods.delete(0)
    pods.expect(1, "GET apples", b"5")
