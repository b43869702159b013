"""The servers still have every route and metric of a release.

A release has the files routes.json and metrics.json. Both are keyed by program, then by the name of a port in the
program's READY line. routes.json is written by hand.
"""

import json

import pytest
from support.waiting import until

from released.programs import recorded, request, title
from released.servers import COMMANDS, metrics, ports_of

# A request for one of these paths would stop the server or get an endless response. The check therefore sends only
# OPTIONS, which returns the allowed methods.
NOT_CALLED = ("/stop", "/nodes/1/stop", "/live", "/news", "/events", "/logging")


def has_route(address, route):
    method, path = route.split()
    if path in NOT_CALLED:
        return method in request(address, "OPTIONS", path).getheader("Allow", "").split(", ")
    found, unknown = request(address, method, path), request(address, method, "/no-such-route")
    is_unknown = (found.status, found.text) == (unknown.status, unknown.text.replace("/no-such-route", path))
    return found.status != 405 and not is_unknown


def expect_metrics(address, released):
    """Waits, because some metrics appear only when a server has started its replicas or elected a leader."""
    missing = lambda: released.items() - metrics(address).items()
    until(lambda: not missing(), lambda: f"the metrics {sorted(missing())}")


@pytest.mark.parametrize("program", COMMANDS)
@pytest.mark.parametrize("file", recorded("routes.json"), ids=title)
def test_recorded_metrics_and_routes_exist(file, program):
    with ports_of(program) as ports:
        for port, released in json.loads(file.with_name("metrics.json").read_text())[program].items():
            expect_metrics(ports[port], released)
        for port, routes in json.loads(file.read_text())[program].items():
            assert [route for route in routes if not has_route(ports[port], route)] == [], port
