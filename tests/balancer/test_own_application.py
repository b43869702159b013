"""Tests the defaults in which a user's application differs from the demo: its paths, and its number of replicas."""

import json

import pytest
from support.ports import claim
from support.waiting import until

from balancer.configuration import SHOP, configured
from balancer.load import Load
from balancer.other_proxies import nginx
from balancer.routed import fetch, serving
from balancer.server import demo_replicas

PATHS = [("GET", "/rep"), ("POST", "/add"), ("GET", "/rm")]


def test_the_control_paths_reach_the_application_as_with_nginx(applications):
    with serving("REPLICA") as site:
        for address in [site.balancer.http, nginx(applications, f"http://{site.replica.address}")]:
            seen = [json.loads(fetch(address, path, method=method).body) for method, path in PATHS]
            assert [(each["method"], each["target"]) for each in seen] == PATHS


@pytest.mark.parametrize(
    ("config", "has_control"),
    [
        ("", True),
        (demo_replicas(), False),
        ("files = '.'", False),
        ("redirect = 'https://new.example'", False),
        (demo_replicas() + "control-on-traffic-port = 'on'", True),
    ],
    ids=["demo", "command", "files", "redirect", "on request"],
)
def test_the_traffic_port_lists_replicas_only_for_the_demo_or_on_request(config, has_control):
    with configured(config) as balancer:
        assert ('"replicas"' in balancer.ask("GET", "/rep")[1]) == has_control


@pytest.mark.parametrize(
    ("config", "count"), [("", 3), (demo_replicas(), 1), (SHOP, 1)], ids=["demo", "own", "section"]
)
def test_only_the_demo_runs_three_times(config, count):
    with configured(config) as balancer:
        assert len(balancer.names()) == count


@pytest.mark.parametrize(("scale", "count"), [(None, 3), ({"replicas": 2, "configured": 3}, 2)])
def test_a_stored_application_keeps_its_number_until_the_file_sets_one(scale, count):
    with configured(SHOP) as first:
        assert first.ask("POST", "/apps/shop/deploy", port=first.admin)[0] == 200
        saved = json.loads((first.folder / "state/apps/shop.json").read_text())
        # This is the format in which the default was three replicas.
        del saved["history"]["kept_replicas"]
        saved["history"]["scale"] = scale
    with configured("", files={"shop.json": json.dumps(saved)}) as balancer:
        (balancer.folder / "state/apps").mkdir(parents=True)
        (balancer.folder / "shop.json").rename(balancer.folder / "state/apps/shop.json")

        def count_after(path, config):
            (balancer.folder / "balancer.toml").write_text(config)
            assert balancer.ask("POST", path, port=balancer.admin)[0] == 200
            return len(balancer.names())

        assert count_after("/reload", SHOP) == count
        assert count_after("/apps/shop/deploy", SHOP) == count
        assert count_after("/reload", SHOP + "replicas = 1") == 1
        assert count_after("/reload", SHOP) == 1


def upgrade(balancer, config):
    (balancer.folder / "balancer.toml").write_text(config + "queue-timeout = 0\n")
    balancer.upgrade()


def test_a_lone_replica_serves_until_its_successor_does():
    with configured(demo_replicas() + "queue-timeout = 0\n") as balancer:
        balancer.settled(1)
        load = Load(balancer.http, 2)

        def replace_command():
            upgrade(balancer, 'replica-command = "false"\n')
            until(lambda: "Server-2 did not start" in balancer.process.logged(), "the successor to fail")
            load.await_responses(20)
            upgrade(balancer, demo_replicas().replace("{id}", "77"))
            until(lambda: balancer.names() == ["Server-2"], "the successor to take over")
            assert "77" in balancer.ask("GET", "/home")[1]

        load.run(replace_command)
        assert not load.failed, load.failed[:5]


def test_a_lone_replica_stops_first_if_its_successor_needs_the_port():
    port = claim()
    with configured(demo_replicas(), "--replica-ports", f"{port}-{port}") as balancer:
        balancer.settled(1)
        upgrade(balancer, demo_replicas().replace("{id}", "77"))
        until(lambda: "77" in balancer.ask("GET", "/home")[1], "the new command")


def test_a_command_that_replaces_the_demo_runs_once():
    with configured("") as balancer:
        balancer.settled(3)
        upgrade(balancer, demo_replicas().replace("{id}", "77"))
        until(lambda: "77" in balancer.ask("GET", "/home")[1], "the new command")
        assert len(balancer.names()) == 1
