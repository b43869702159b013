"""The driver of containers against a real Docker Engine: lives, refusals, kills, and what is left of them.

The engine is one of our own, which takes root; see engine.py.
"""

import json
import os
import pathlib
import random
import signal
import time

import pytest

from balancer.engine import NO_RING, Engine
from balancer.load import Load
from balancer.releases import SHOP, new_site
from balancer.server import Balancer
from support.process_tree import descendants
from support.programs import BALANCER, ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

pytestmark = pytest.mark.usefixtures("own_network")

PROFILE = ROOT / "scripts/container/seccomp.json"
LABEL = "ringwise.balancer=ringwise"


@pytest.fixture(scope="module")
def shared_engine(own_network):
    with Engine() as engine:
        engine.image("ringwise-replica", BALANCER, "replica")
        engine.image("ringwise-balancer", BALANCER, "balancer")
        yield engine


@pytest.fixture
def engine(shared_engine):
    """The module's engine, with its images but without containers."""
    first = shared_engine.process
    if first.poll() is not None:
        shared_engine.serve()
    yield shared_engine
    shared_engine.clear()
    # A daemon that was started during the test would be killed now, which would leave its containerd's state behind.
    if shared_engine.process is not first:
        shared_engine.stop()


def beside(engine, *options, profile=PROFILE, wait=WAIT_SECONDS_MAX, **settings):
    driver = ["--driver", "docker", "--docker-socket", engine.socket, "--docker-seccomp", profile]
    return Balancer(*driver, "--start-timeout", f"{wait}s", *options, **settings)


def process_of(engine, name):
    """The container's process, as this machine counts it; none while there is no container."""
    return engine.ask("GET", f"/containers/{name}/json")[1].get("State", {}).get("Pid", 0)


def test_containers_come_and_go(engine):
    with beside(engine, "--replicas", "2") as balancer:
        balancer.settled(2)
        assert engine.names(LABEL) == ["Server-1", "Server-2"]
        assert "ringwise" in engine.networks()
        told = engine.ask("GET", "/containers/Server-1/json")[1]
        assert told["Config"]["Hostname"] == "Server-1" and "ringwise" in told["NetworkSettings"]["Networks"], told
        status, body = balancer.json("POST", "/add", {"n": 2, "hostnames": ["S5", "S6"]})
        assert status == 200 and body["message"]["replicas"] == ["Server-1", "Server-2", "S5", "S6"], body
        assert engine.names(LABEL) == ["S5", "S6", "Server-1", "Server-2"]
        heard = {balancer.ask("GET", "/home")[1] for _ in range(200)}
        assert len(heard) == 4, heard
        status, body = balancer.json("DELETE", "/rm", {"n": 2, "hostnames": ["Server-1", "S6"]})
        assert status == 200 and body["message"]["replicas"] == ["Server-2", "S5"], body
        until(lambda: engine.names() == ["S5", "Server-2"], "removed containers are gone")
        assert balancer.ask("POST", "/kill?hostname=S5", port=balancer.admin)[0] == 200
        balancer.settled(2)
        assert balancer.names() == ["Server-2", "S5"]
    assert engine.names() == [] and "ringwise" not in engine.networks()


def test_what_does_not_start_is_taken_back_with_its_reason(engine):
    engine.variant("wrong", "ringwise-replica", "replica", "--port", "nonsense")
    engine.variant("mute", "ringwise-replica", "replica", "--port", "7")
    for image, wait, said in [
        ("nowhere", WAIT_SECONDS_MAX, "No such image: nowhere"),
        ("wrong", WAIT_SECONDS_MAX, "exited with status 2"),
        # This timeout is waited out. A busy engine needs several seconds of it to start the containers.
        ("mute", 15, "did not accept a connection at"),
    ]:
        with beside(engine, "--replicas", "0", "--docker-image", image, wait=wait) as balancer:
            status, body = balancer.json("POST", "/add", {"n": 2, "hostnames": ["S5"]}, port=balancer.admin)
            assert status == 400 and said in body["message"] and "did not start" in body["message"], body
            assert balancer.names() == []
            until(lambda: engine.names() == [], lambda: f"nothing is left: {engine.names()}")


def test_a_rollback_restores_the_image_although_its_tag_has_moved(engine):
    tag = lambda *words: engine.variant("team/shop:live", "ringwise-replica", "replica", *words)
    tag("--id", "111")
    text = f'docker-socket = "{engine.socket}"\n{SHOP}docker-image = "team/shop:live"\ndocker-seccomp = "{PROFILE}"\n'
    with new_site(text) as site, site.serving() as balancer:
        greeting = lambda: balancer.ask("GET", "/home", headers={"Host": "shop.example"})[1]
        assert "111" in greeting()
        tag("--id", "222")
        site.run("deploy", "shop")
        assert "222" in greeting()
        tag("--port", "nonsense")
        assert "exited with status 2" in site.run("deploy", "shop", status=1)
        until(lambda: "v3 Server-1: error: invalid value" in site.run("logs", "shop"), "the container's output")
        site.run("rollback", "shop")
        assert "111" in greeting()
        until(lambda: len(engine.names()) == 1, engine.names)
    assert engine.names() == []


def test_a_container_that_is_not_ours_stays(engine):
    status, told = engine.ask("POST", "/containers/create?name=S5", {"Image": "ringwise-replica"})
    assert status == 201, told
    with beside(engine, "--replicas", "1") as balancer:
        balancer.settled(1)
        status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": ["S5"]})
        assert status == 400 and "the name S5 is taken by a container that does not belong to network ringwise" in body["message"], body
        assert engine.names() == ["S5", "Server-1"]
    assert engine.names() == ["S5"]


def test_two_balancers_leave_each_other_alone(engine):
    with beside(engine, "--replicas", "1") as first:
        first.settled(1)
        before = engine.containers(LABEL)[0]["Id"]
        with beside(engine, "--replicas", "0", "--docker-network", "other") as second:
            assert second.json("POST", "/add", {"n": 1, "hostnames": ["S7"]})[0] == 200
            assert engine.names() == ["S7", "Server-1"]
        assert [each["Id"] for each in engine.containers()] == [before]


def test_killed_it_leaves_no_container(engine):
    with beside(engine, "--replicas", "3") as balancer:
        balancer.settled(3)
        os.kill(balancer.process.pid, signal.SIGKILL)
        balancer.process.wait()
        until(lambda: engine.names() == [], lambda: f"containers are left: {engine.names()}")
        until(lambda: "ringwise" not in engine.networks(), "the network is gone too")


def test_what_is_left_when_the_keeper_is_killed_too_goes_at_the_next_start(engine):
    with beside(engine, "--replicas", "2") as balancer:
        balancer.settled(2)
        left = {each["Id"] for each in engine.containers(LABEL)}
        for pid in [balancer.process.pid, *descendants(balancer.process.pid)]:
            os.kill(pid, signal.SIGKILL)
        balancer.process.wait()
        assert engine.names() == ["Server-1", "Server-2"]
        with beside(engine, "--replicas", "2") as again:
            again.settled(2)
            assert engine.names() == ["Server-1", "Server-2"]
            assert not left & {each["Id"] for each in engine.containers()}
    assert engine.names() == []


def test_sweep_removes_what_is_left(engine):
    engine.ask("POST", "/networks/create", {"Name": "ringwise", "Labels": {"ringwise.balancer": "ringwise"}})
    value = {"Image": "ringwise-replica", "Labels": {"ringwise.balancer": "ringwise"}}
    assert engine.ask("POST", "/containers/create?name=old", value)[0] == 201
    assert engine.ask("POST", "/containers/create?name=other", {"Image": "ringwise-replica"})[0] == 201
    status, said = engine.run(BALANCER, "sweep", "--docker-socket", engine.socket)
    assert (status, said) == (0, "1 containers and 1 networks removed\n"), said
    assert engine.names() == ["other"]
    status, said = engine.run(BALANCER, "sweep", "--docker-socket", "/no/such/socket")
    assert status == 3 and "no Docker Engine answers at /no/such/socket" in said, said


def test_containers_killed_under_load_cost_no_request(engine, full):
    with beside(engine, "--replicas", "3", "--slow-start", "0s") as balancer:
        balancer.settled(3)
        load = Load(balancer.http, 50)

        def kill_many():
            until(lambda: len(load.bodies) >= 3, "all three replicas have answered")
            for _ in range(4 if full else 2):
                name = random.choice(balancer.names())
                known = set(load.bodies)
                os.kill(process_of(engine, name), signal.SIGKILL)
                until(lambda: set(load.bodies) - known, "somebody new answers")
                balancer.settled(3)
                load.await_responses(500)

        load.run(kill_many)
        assert not load.failed, load.failed[:5]
        assert load.done > 1000 and engine.names() == ["Server-1", "Server-2", "Server-3"]


def test_a_container_that_hangs_is_replaced(engine):
    with beside(engine, "--replicas", "2", "--health-interval", "200ms", "--stop-timeout", "1s", health=()) as balancer:
        balancer.settled(2)
        before, container = process_of(engine, "Server-1"), engine.ask("GET", "/containers/Server-1/json")[1]["Id"]
        for pid in descendants(before):  # The first process only reaps orphans.
            os.kill(pid, signal.SIGSTOP)
        until(lambda: process_of(engine, "Server-1") not in (0, before), "another container has the name")
        balancer.settled(2)
        kills = ["--filter", "event=kill", "--filter", f"container={container}", "--format", "{{.Actor.Attributes.signal}}"]
        signals = engine.docker("events", "--since", "1", "--until", str(time.time()), *kills)[1].split()
        assert signals[:2] == ["15", "9"], signals
        assert "Server-1 was killed" in balancer.process.logged()


def test_the_output_of_containers_is_logged(engine):
    with beside(engine, "--replicas", "1", "--docker-image", "ringwise-balancer") as balancer:
        until(lambda: "Server-1: READY balancer http=" in balancer.process.logged(), "the container's output")


@pytest.mark.io_uring
def test_a_filter_that_forbids_rings_is_told_and_the_shipped_one_allows_them(engine):
    forbidding = pathlib.Path(engine.folder, "no-ring.json")
    forbidding.write_text(json.dumps(NO_RING))
    sentence = "io_uring: forbidden by the container's seccomp filter"
    mend = "--security-opt seccomp=scripts/container/seccomp.json"
    with beside(engine, "--replicas", "0", profile=forbidding) as balancer:
        status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": ["S5"]})
        assert status == 200, body
        assert "Hello" in balancer.json("GET", "/home")[1]["message"], "the replica falls back to epoll"
    common = ["run", "--rm", "--network", "none", "--env", "RINGWISE_IO=uring", "--security-opt"]
    for command, needed in [("doctor", 3), ("serve", 3)]:
        status, said = engine.docker(*common, f"seccomp={forbidding}", "ringwise-balancer", command)
        assert status == needed and sentence in said and mend in said, (status, said)
    status, said = engine.docker(*common, f"seccomp={PROFILE}", "ringwise-balancer", "doctor")
    assert "ok    io_uring: allowed" in said, said


def test_the_image_of_the_balancer_serves_and_stops(engine):
    assert engine.ask("POST", "/networks/create", {"Name": "front"})[0] == 201
    run = ["run", "--detach", "--name", "front", "--network", "front", "--cap-add", "IPC_LOCK"]
    status, said = engine.docker(*run, "--security-opt", f"seccomp={PROFILE}", "ringwise-balancer")
    assert status == 0, said
    at = engine.ask("GET", "/containers/front/json")[1]["NetworkSettings"]["Networks"]["front"]["IPAddress"]
    asked = Balancer()
    answered = lambda: asked.ask("GET", "/home", port=(at, 5000))[0] == 200
    until(answered, lambda: f"the balancer in the container answers: {engine.docker('logs', 'front')[1]}")
    assert asked.json("GET", "/rep", port=(at, 5000))[1]["message"]["N"] == 3
    status, body = asked.json("POST", "/add", {"n": 1}, port=(at, 5000))
    assert status == 403, (status, body)
    assert engine.docker("stop", "--time", "60", "front")[0] == 0
    assert engine.ask("GET", "/containers/front/json")[1]["State"]["ExitCode"] == 0, "it ends by itself"


def test_an_engine_that_ends_and_comes_back(engine):
    with beside(engine, "--replicas", "2", health=()) as balancer:
        balancer.settled(2)
        engine.stop()
        status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": ["S5"]})
        assert status == 400 and "no Docker Engine answers" in body["message"], body
        engine.serve()
        balancer.settled(2)
        assert balancer.ask("GET", "/home")[0] == 200
        assert engine.names() == ["Server-1", "Server-2"]
