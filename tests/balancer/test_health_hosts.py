"""Tests which `Host` a health check sends."""

import contextlib

import pytest
from support.waiting import until

from balancer.routed import Echo, configured, origin
from balancer.server import Balancer


class VirtualHosts(Echo):
    def do_GET(self):
        host = self.headers["Host"].partition(":")[0]
        self.server.begun.append(host)
        self.send(self.server.statuses.get(host, 400), b"", {})


@contextlib.contextmanager
def checked(statuses, lines=""):
    with origin(VirtualHosts) as replica:
        replica.statuses = statuses
        config = f'[app.shop]\nhost = "shop.example"\nhealth-path = "/up"\nreplica-address = "{replica.address}"\n'
        health = ("--health-interval", "100ms", "--health-timeout", "30s")
        with (
            configured(config + lines) as site,
            Balancer("--config", "balancer.toml", folder=site.folder, health=health) as site.balancer,
        ):
            yield site, replica.begun


@pytest.mark.parametrize("refusal", [400, 403, 404, 421])
def test_a_replica_that_refuses_its_address_gets_the_applications_host(refusal):
    with checked({"127.0.0.1": refusal, "shop.example": 200}) as (site, hosts):
        until(lambda: len(hosts) >= 3, "three checks")
        assert hosts[:3] == ["127.0.0.1", "shop.example", "shop.example"]
        assert "1/1" in site.run("status") and "not healthy" not in site.balancer.process.logged()


def test_another_host_does_not_hide_a_later_failure():
    statuses = {"127.0.0.1": 200, "shop.example": 301}
    with checked(statuses) as (site, hosts):
        until(lambda: "1/1" in site.run("status"), "a healthy replica")
        statuses["127.0.0.1"] = 400
        until(lambda: "health-host" in site.run("status"), "the advice")
        statuses["127.0.0.1"] = 200
        until(lambda: "1/1" in site.run("status"), "a healthy replica")
        statuses["127.0.0.1"] = 404
        until(lambda: "status 404" in site.run("status"), "the problem")
        count = len(hosts)
        until(lambda: len(hosts) >= count + 5, "further checks")
        statuses["127.0.0.1"] = 200
        until(lambda: "status 404" not in site.run("status"), "the end of the problem")
        assert set(hosts) == {"127.0.0.1"}


@pytest.mark.parametrize(
    ("statuses", "lines", "expected"),
    [
        ({}, "", {"127.0.0.1", "shop.example"}),
        ({"127.0.0.1": 500, "shop.example": 200}, "", {"127.0.0.1"}),
        ({"shop.example": 200}, 'health-host = "inner"', {"inner"}),
    ],
)
def test_a_failure_names_the_option(statuses, lines, expected):
    with checked(statuses, lines) as (site, hosts):
        until(lambda: "health-host" in site.run("status"), "the advice")
        assert set(hosts) == expected
