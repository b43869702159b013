"""Runs the dht services of scripts/container/compose.yaml as processes, with a directory for each volume.

The services' names are in a private hosts file, so the tests need root.
"""

import contextlib
import shutil

import pytest
import yaml
from support.programs import DHT, ROOT
from support.waiting import until

from dht.cluster.replicas import Processes, ask
from dht.disks import command

pytestmark = pytest.mark.usefixtures("own_network")

SERVICES = yaml.safe_load((ROOT / "scripts/container/compose.yaml").read_text())["services"]
HOSTS = {"dht": "127.0.1.1", "dht-2": "127.0.1.2", "dht-3": "127.0.1.3"}
COMMANDS = {name: SERVICES[name]["command"] for name in HOSTS}
RELEASED_COMMANDS = {
    "9e792de": {"dht": "serve"},
    "6e15616": {
        "dht": "serve --key-file /key/cluster.key --advertise dht",
        "dht-2": "serve --key-file /key/cluster.key --advertise dht-2 --join dht:6379",
        "dht-3": "serve --key-file /key/cluster.key --advertise dht-3 --join dht:6379",
    },
}


class Project(Processes):
    def up(self, commands, program=DHT):
        for name, line in commands.items():
            image = {"RINGWISE_LISTEN": HOSTS[name], "RINGWISE_DATA": f"data-{name}"}
            words = line.replace("/key/", "").split()
            self.spawn(name, [program, *words, "--log-segment=1mb"], env=image, cwd=self.folder)
            self.await_ready(name)

    def down(self):
        for name in list(self.processes):
            self.stop(name)


def expect(name, request, reply):
    until(lambda: ask((HOSTS[name], 6379), *request.split()) == reply, f"the reply {reply} to {request}")


def await_health():
    command(DHT, "cluster", "status", "--server", HOSTS["dht"], "--wait", "60s")


@pytest.fixture
def project():
    with Project() as project, contextlib.ExitStack() as stack:
        (project.folder / "hosts").write_text("".join(f"{host} {name}\n" for name, host in HOSTS.items()))
        (project.folder / "nsswitch.conf").write_text("hosts: files\n")
        for name in ("hosts", "nsswitch.conf"):
            command("mount", "--bind", str(project.folder / name), f"/etc/{name}")
            stack.callback(command, "umount", "--lazy", f"/etc/{name}")
        yield project


def test_a_node_without_its_volume_waits_for_the_others(project):
    project.up(COMMANDS)
    expect("dht", "SET apples 5", b"OK")
    await_health()
    project.down()
    shutil.rmtree(project.data("dht"))
    project.up({"dht": COMMANDS["dht"]})
    assert ask((HOSTS["dht"], 6379), "SET", "apples", 0).startswith(b"CLUSTERDOWN")
    project.await_log("dht", "does not answer")
    project.up({name: COMMANDS[name] for name in ("dht-2", "dht-3")})
    expect("dht", "GET apples", b"5")


@pytest.mark.parametrize("release", RELEASED_COMMANDS)
def test_the_volumes_of_released_files_keep_their_keys(project, release, earlier_dht):
    project.up(RELEASED_COMMANDS[release], earlier_dht)
    expect("dht", "SET apples 5", b"OK")
    project.down()
    project.up(COMMANDS)
    await_health()
    project.stop("dht")
    expect("dht-2", "GET apples", b"5")


def test_nodes_form_a_cluster_only_if_at_most_one_has_keys(project):
    for name in ("dht-2", "dht-3"):
        project.up({name: "serve"})
        expect(name, f"SET origin {name}", b"OK")
    project.down()
    project.up(COMMANDS)
    project.await_log("dht-3", "dht-2:16379 has data")
    project.stop("dht-2")
    shutil.rmtree(project.data("dht-2"))
    project.up({"dht-2": COMMANDS["dht-2"]})
    expect("dht", "GET origin", b"dht-3")
