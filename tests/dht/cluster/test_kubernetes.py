"""Runs scripts/container/kubernetes.yaml as Kubernetes would, but with processes: its command line, probes and order.

replicated_kubernetes.py DHT

The pods' names are in a private hosts file, so the script needs root.
"""

import contextlib
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import urllib.request

import redis
import yaml
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.namespaces import unshared
from support.processes import ready, stop
from support.programs import DHT
from support.waiting import until

MANIFESTS = list(yaml.safe_load_all((pathlib.Path(__file__).parents[1] / "container/kubernetes.yaml").read_text()))
[SET] = [manifest["spec"] for manifest in MANIFESTS if manifest["kind"] == "StatefulSet"]
[NAMES] = [manifest["spec"] for manifest in MANIFESTS if manifest["metadata"]["name"] == SET["serviceName"]]
[CONTAINER] = SET["template"]["spec"]["containers"]
PORTS = {port["name"]: port["containerPort"] for port in CONTAINER["ports"]}
PODS = range(SET["replicas"])


class StatefulSet:
    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.processes = {}
        self.hosts = {pod: f"127.0.1.{pod + 1}" for pod in PODS}
        (self.folder / "secrets").mkdir()
        (self.folder / "secrets/cluster.key").write_text("the key of this test cluster")
        (self.folder / "secrets/users").write_text("correct-horse")
        self.publish_names()
        (self.folder / "nsswitch.conf").write_text("hosts: files\n")
        for name in ("hosts", "nsswitch.conf"):
            subprocess.run(["mount", "--bind", self.folder / name, f"/etc/{name}"], check=True)

    def close(self):
        for process in self.processes.values():
            process.kill()
            process.wait()
        subprocess.run(["umount", "/etc/hosts", "/etc/nsswitch.conf"], check=True)

    def publish_names(self, wrong_host=None):
        lines = [f"{wrong_host or host} dht-{pod}.{SET['serviceName']}.shop.svc\n" for pod, host in self.hosts.items()]
        (self.folder / "hosts").write_text("".join(lines))

    def start(self, pod):
        fields = {"metadata.name": f"dht-{pod}", "metadata.namespace": "shop"}
        values = {it["name"]: fields[it["valueFrom"]["fieldRef"]["fieldPath"]] for it in CONTAINER["env"]}
        words = [re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], word) for word in CONTAINER["args"]]
        words = [word.replace("/secrets", str(self.folder / "secrets")) for word in words]
        # The image sets the first two variables, to the pod's own network and volume.
        image = {"RINGWISE_LISTEN": self.hosts[pod], "RINGWISE_DATA": f"data-{pod}", "RINGWISE_CLUSTER_ENABLED": "no"}
        with (self.folder / f"{pod}.log").open("w") as log:
            self.processes[pod] = subprocess.Popen(
                [DHT, *words, "--log-segment=1mb"],
                env=image,
                cwd=self.folder,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        ready(self.processes[pod], "dht")
        socket.create_connection((self.hosts[pod], PORTS[CONTAINER["livenessProbe"]["tcpSocket"]["port"]])).close()

    def delete(self, pod, *, with_volume=False):
        stop(self.processes.pop(pod))
        if with_volume:
            shutil.rmtree(self.folder / f"data-{pod}")

    def is_ready(self, pod):
        probe = CONTAINER["readinessProbe"]["httpGet"]
        with contextlib.suppress(OSError):
            urllib.request.urlopen(f"http://{self.hosts[pod]}:{PORTS[probe['port']]}{probe['path']}", timeout=5).close()
            return True
        return False

    def logs(self):
        return "".join(f"{log.name}:\n{log.read_text()}" for log in sorted(self.folder.glob("*.log")))

    def wait_until_ready(self, *pods):
        until(lambda: all(map(self.is_ready, pods)), self.logs)

    def wait_for_log(self, pod, text):
        until(lambda: text in (self.folder / f"{pod}.log").read_text(), self.logs)

    def ask(self, pod, *command):
        client = redis.Redis(self.hosts[pod], PORTS["redis"], password="correct-horse", retry=Retry(NoBackoff(), 0))
        try:
            return client.execute_command(*command)
        except redis.RedisError as error:
            return error

    def expect_apples(self, pod):
        until(lambda: self.ask(pod, "GET", "apples") == b"5", self.logs)


@contextlib.contextmanager
def stateful_set():
    assert SET["podManagementPolicy"] == "Parallel" and NAMES["publishNotReadyAddresses"], "the pods would never start"
    with tempfile.TemporaryDirectory() as folder, contextlib.closing(StatefulSet(folder)) as pods:
        for pod in reversed(PODS):
            pods.start(pod)
        pods.wait_until_ready(*PODS)
        until(lambda: pods.ask(0, "SET", "apples", 5) is True, pods.logs)
        yield pods


def test_an_update_that_replaces_every_volume_loses_nothing():
    with stateful_set() as pods:
        until(lambda: pods.ask(0, "SETRANGE", "padding", 1_000_000, "x") == 1_000_001, pods.logs)
        for pod in reversed(PODS):
            pods.delete(pod, with_volume=True)
            pods.start(pod)
            pods.wait_until_ready(pod)
        pods.expect_apples(0)


def test_empty_pods_wait_for_the_last_copy():
    with stateful_set() as pods:
        until(lambda: pods.ask(0, "WAIT", 2, 1000) == 2, pods.logs)
        for pod in PODS:
            pods.delete(pod, with_volume=pod < 2)
        pods.start(0)
        pods.start(1)
        pods.wait_for_log(0, "dht-2.dht-nodes.shop.svc:16379 does not answer")
        assert "CLUSTERDOWN" in repr(pods.ask(0, "GET", "apples")).upper()
        pods.start(2)
        assert not any(map(pods.is_ready, PODS))
        recover = ["cluster", "recover", "--accept-data-loss", "--auth-file=secrets/users", f"--server={pods.hosts[2]}"]
        subprocess.run([DHT, *recover], cwd=pods.folder, check=True, stdout=subprocess.DEVNULL)
        pods.wait_until_ready(*PODS)
        pods.expect_apples(0)


def test_pods_link_again_once_their_names_are_correct():
    with stateful_set() as pods:
        pods.delete(1)
        pods.delete(2)
        pods.hosts[1], pods.hosts[2] = pods.hosts[2], pods.hosts[1]
        pods.publish_names(wrong_host=pods.hosts[0])
        pods.start(1)
        pods.start(2)
        status = [
            DHT,
            "cluster",
            "status",
            "--auth-file=secrets/users",
            *(f"--server={it}" for it in pods.hosts.values()),
        ]

        def shows(text):
            return text in subprocess.run(status, cwd=pods.folder, check=False, capture_output=True, text=True).stdout

        until(lambda: shows("have no link to each other"), pods.logs)
        assert not shows("survives the failure")
        pods.publish_names()
        until(lambda: shows("survives the failure of any one node"), pods.logs)
        pods.delete(0)
        pods.expect_apples(1)


if __name__ == "__main__":
    unshared("--mount")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    run(sys.modules[__name__])
