"""Tests network changes that arrive faster than unit processes can start and exit, or while a process is stopped."""

import json
import os
import random
import re
import signal
import socket
from contextlib import closing
from http.client import HTTPConnection
from urllib.request import urlopen

import pytest
from support.ports import address, free_ports
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from waves.server import Waves, listens, names, units_of


@pytest.fixture
def net():
    with Waves("--units", "3", "--processes", "--balancer", "none", "--edge-timeout", "20s") as net:
        yield net


def post_together(net, paths):
    """Pipelines the requests in one write, and checks that each of them succeeds."""
    requests = "\r\n".join(f"POST {path} HTTP/1.1\r\nHost: {net.at}\r\n" for path in paths)
    with socket.create_connection(address(net.at), WAIT_SECONDS_MAX) as client:
        client.sendall(f"{requests}Connection: close\r\n\r\n".encode())
        responses = client.makefile().read()
    assert re.findall(r'"status":"(\w+)"', responses) == ["ok"] * len(paths), (paths, responses)


def expect_units(net, count):
    """Checks that `count` units take part in a wave, and that each has exactly one process."""
    # Every live unit must answer this request, so the wave begins after the new processes have started.
    net.get("/state")
    reached = names(net.get("/echo"))
    assert len(reached) == count, reached
    until(lambda: len(units_of(net.process.pid)) == count, "each unit has one process")


def has_running_wave(port):
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=WAIT_SECONDS_MAX) as page:
        return re.search(r"^waves_under_way\S* 1$", page.read().decode(), re.MULTILINE)


def test_a_unit_can_be_revived_as_soon_as_it_is_killed(net):
    for port in net.ports:
        for action in ["kill", "revive"]:
            assert net.ask("POST", f"/{action}?unit={port}") == {"status": "ok"}
        expect_units(net, 3)


def test_the_waves_of_a_revived_unit_reach_the_units_that_saw_its_earlier_waves(net):
    for _ in range(3):
        expect_units(net, 3)
        post_together(net, [f"/kill?unit={net.ports[0]}", f"/revive?unit={net.ports[0]}"])


def test_pipelined_kills_and_revivals_apply_in_order(net):
    for seed in range(5):
        ports = net.ports * 4
        random.Random(seed).shuffle(ports)
        # The requests for each unit alternate, and the last one revives it.
        actions = ["revive" if ports[:index].count(port) % 2 else "kill" for index, port in enumerate(ports)]
        post_together(net, [f"/{action}?unit={port}" for action, port in zip(actions, ports, strict=True)])
        expect_units(net, 3)


def test_units_that_are_added_together_each_get_a_process(net):
    post_together(net, [f"/units?port={port}&name=new-{port}" for port in free_ports(2)])
    expect_units(net, 5)


def test_a_request_that_waits_for_a_unit_is_answered_during_shutdown(net):
    with closing(HTTPConnection(net.at, timeout=WAIT_SECONDS_MAX)) as client:
        net.ask("POST", f"/kill?unit={net.ports[2]}")
        # The wave waits for the dead unit until the edge timeout.
        client.request("GET", "/echo")
        until(lambda: has_running_wave(net.ports[0]), "the wave starts")
        stop(net.process)
        assert json.load(client.getresponse())["status"] == "error"


def test_a_change_is_answered_while_a_unit_is_stopped():
    with Waves("--units", "2", "--processes", "--balancer", "none", "--edge-timeout", "5s") as net:
        expect_units(net, 2)
        link = f"a={net.ports[0]}&b={net.ports[1]}"
        stopped = next(pid for pid in units_of(net.process.pid) if listens(pid, net.ports[1]))
        os.kill(stopped, signal.SIGSTOP)
        try:
            response = net.ask("POST", f"/cut?{link}")
        finally:
            os.kill(stopped, signal.SIGCONT)
        message = f"the change was applied, but not confirmed in time by unit {net.ports[1]}"
        assert response == {"status": "error", "message": message}
        assert net.ask("POST", f"/heal?{link}") == {"status": "ok"}
        expect_units(net, 2)
