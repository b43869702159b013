"""Runs the image ringwise/dht:redis on a volume of Redis, in a private Docker Engine that refuses io_uring.

The tests use no registry, so the base image consists of programs of this machine. They need root.
"""

import json
import pathlib
import re
import subprocess

import pytest
import yaml
from balancer.engine import NO_RING, Engine
from support.programs import DHT, ROOT
from support.redis_server import Redis
from support.waiting import until

from dht.cluster.replicas import ask

pytestmark = pytest.mark.usefixtures("own_network")

MANUAL = (ROOT / "docs/dht/redis-conf.md").read_text()
SERVICE = yaml.safe_load(re.search(r"```yaml\n(image:.*?)```", MANUAL, re.DOTALL)[1])
OPTIONS = ["--appendonly", "yes", "--requirepass", "secret"]


def docker(engine, *words):
    status, output = engine.docker(*map(str, words))
    assert status == 0, output
    return output.strip()


@pytest.fixture(scope="module")
def engine(own_network):
    with Engine() as engine:
        engine.base("base")
        docker(engine, "network", "create", "project")
        status, output = engine.run(ROOT / "scripts/image", "redis", "--program", DHT, "--debian", "base")
        assert status == 0, output
        yield engine


class Container:
    """A container whose volume holds the files of Redis, with the key `count`."""

    def __init__(self, engine, folder):
        self.engine = engine
        self.profile = folder / "seccomp.json"
        self.profile.write_text(json.dumps(NO_RING))
        self.volume = folder / "data"
        self.volume.mkdir(0o700)
        with Redis(dir=self.volume, appendonly="yes") as redis:
            for request in ("INCR count", "SAVE", "INCR count"):
                ask(redis.resp, *request.split())

    def docker(self, *words):
        return docker(self.engine, *words)

    def run(self, command, *options, owner=999):
        subprocess.run(["chown", "-R", str(owner), self.volume], check=True)
        options += ("--security-opt", f"seccomp={self.profile}", "--volume", f"{self.volume}:/data")
        self.docker("run", "--detach", "--name=redis", "--network=project", *options, SERVICE["image"], *command)
        self.await_health()

    def await_health(self):
        def is_healthy():
            assert self.inspect()["State"]["Running"], self.docker("logs", "redis")
            return "PONG" in self.engine.docker("exec", "redis", *SERVICE["healthcheck"]["test"][1:])[1]

        until(is_healthy, "the health check")

    def inspect(self):
        return self.engine.ask("GET", "/containers/redis/json")[1]

    def address(self):
        return self.inspect()["NetworkSettings"]["Networks"]["project"]["IPAddress"], 6379

    def proc(self, name):
        return pathlib.Path(f"/proc/{self.inspect()['State']['Pid']}/{name}")

    def increment(self):
        return int(self.docker("exec", "--env=REDISCLI_AUTH=secret", "redis", "valkey-cli", "incr", "count"))

    def stop(self):
        self.docker("stop", "redis")
        assert self.inspect()["State"]["ExitCode"] == 0


@pytest.fixture
def container(engine, tmp_path):
    yield Container(engine, tmp_path)
    engine.docker("rm", "--force", "redis")


def test_the_service_of_the_manual_keeps_its_data(container):
    files = {path: path.read_bytes() for path in container.volume.rglob("*.*")}
    container.run(SERVICE["command"].split())
    assert "epoll" in container.docker("logs", "redis")
    assert ask(container.address(), "GET", "count").startswith(b"NOAUTH")
    assert container.increment() == 3
    container.stop()
    container.docker("start", "redis")
    container.await_health()
    assert container.increment() == 4
    aside = container.volume / "set-aside-1"
    assert {path: (aside / path.relative_to(container.volume)).read_bytes() for path in files} == files


def test_without_a_command_only_the_redis_port_is_open(container):
    container.run([])
    assert ask(container.address(), "GET", "count") == b"1"
    assert "without a password" in container.docker("logs", "redis")
    rows = [row.split() for table in container.proc("net").glob("tcp*") for row in table.read_text().splitlines()]
    # 0A is the state LISTEN. The user's ID excludes Docker's own name server.
    assert {int(row[1][-4:], 16) for row in rows if (row[3], row[7]) == ("0A", "999")} == {6379}


@pytest.mark.parametrize(
    "command, options, owner, user",
    [
        pytest.param(OPTIONS, ["--read-only"], 0, 999, id="options"),
        pytest.param(["redis.conf"], [], 999, 999, id="file"),
        pytest.param(["valkey-server"], [f"--env=VALKEY_EXTRA_FLAGS={' '.join(OPTIONS)}"], 999, 999, id="valkey"),
        pytest.param(["sh", "-c", "redis-server redis.conf"], [], 999, 0, id="shell"),
        pytest.param(OPTIONS, ["--user=1234"], 1234, 1234, id="user"),
        pytest.param(OPTIONS, ["--cap-drop=ALL"], 0, 0, id="no-capabilities"),
    ],
)
def test_the_entry_point_chooses_the_command_and_the_user(container, command, options, owner, user):
    (container.volume / "redis.conf").write_text("appendonly yes\nrequirepass secret\n")
    container.run(command, *options, owner=owner)
    assert container.increment() == 3
    assert f"Uid:\t{user}\t" in container.proc("status").read_text()
    container.stop()


@pytest.mark.parametrize(
    "variable", ["REDIS_PASSWORD=secret", "VALKEY_PASSWORD_FILE=password", "REDIS_ARGS=--requirepass secret"]
)
def test_the_variables_of_other_images_set_the_password(container, variable):
    (container.volume / "password").write_text("secret\n")
    container.run([], f"--env={variable}")
    assert ask(container.address(), "GET", "count").startswith(b"NOAUTH")


def test_a_command_overrides_those_variables_and_stays_in_the_foreground(container):
    container.run([*OPTIONS, "--daemonize", "yes"], "--env=REDIS_PASSWORD=null")
    assert container.increment() == 3


@pytest.mark.parametrize("option", ["--volume=/bitnami/redis/data", "--env=REDIS_TLS_ENABLED=yes"])
def test_a_service_for_the_image_of_bitnami_is_refused(engine, option):
    status, output = engine.docker("run", "--rm", option, SERVICE["image"])
    assert status == 2 and "set a command" in output
