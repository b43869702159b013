#!/usr/bin/env python3
"""Checks that the servers still have every route and metric of a release.

    servers.py BIN_DIR                    checks the programs in BIN_DIR
    servers.py BIN_DIR --record FOLDER    writes FOLDER/metrics.json from the programs of a new release

A release has the files routes.json and metrics.json. Both are keyed by program, then by the name of a port in the
program's READY line. routes.json is written by hand.
"""

import contextlib
import json
import pathlib
import re
import sys
import tempfile
import time

from checks import check, finish, releases
from programs import request, serving

BIN = pathlib.Path(sys.argv[1]).resolve()
COMMANDS = {
    "dht": "serve --port 0",
    "balancer": "serve --port 0 --admin-port 0",
    "faas": "serve --port 0 --store memory",
    "scheduler": "up --port 0",
    "waves": "up --port 0",
}
# A request for one of these paths would stop the server or get an endless response. The check therefore sends only
# OPTIONS, which returns the allowed methods.
NOT_CALLED = ("/stop", "/nodes/1/stop", "/live", "/news", "/events", "/logging")
# Some metrics appear only when a server has started its replicas or elected a leader.
SETTLE_SECONDS_MAX = 30


@contextlib.contextmanager
def ports_of(program):
    command = [BIN / program, *COMMANDS[program].split()]
    with tempfile.TemporaryDirectory() as folder, serving(*command, cwd=folder) as ready:
        # Of a range or list of ports, the first is used.
        yield {name: found[0] for name, value in ready.items() if (found := re.match(r".*?:\d+", value))}


def has_route(address, route):
    method, path = route.split()
    if path in NOT_CALLED:
        return method in request(address, "OPTIONS", path).getheader("Allow", "").split(", ")
    found, unknown = request(address, method, path), request(address, method, "/no-such-route")
    is_unknown = (found.status, found.text) == (unknown.status, unknown.text.replace("/no-such-route", path))
    return found.status != 405 and not is_unknown


def metrics(address):
    """Returns the type of each metric, followed by the names of its labels."""
    text = request(address, "GET", "/metrics").text
    found = {name: [kind] for name, kind in re.findall(r"^# TYPE (\S+) (\w+)$", text, re.MULTILINE)}
    for name, labels in re.findall(r"^(\w+){(.*)} ", text, re.MULTILINE):
        if name in found:
            found[name] += [label for label in re.findall(r'(\w+)="', labels) if label not in found[name]]
    return {name: " ".join(words) for name, words in found.items()}


def missing_metrics(address, released):
    deadline = time.monotonic() + SETTLE_SECONDS_MAX
    while True:
        found = metrics(address)
        missing = [name for name, shape in released.items() if found.get(name) != shape]
        if not missing or time.monotonic() > deadline:
            return missing
        time.sleep(0.1)


def check_release(release):
    routes, released = (json.loads((release / name).read_text()) for name in ("routes.json", "metrics.json"))
    for program in COMMANDS:
        with ports_of(program) as ports:
            for port, names in released[program].items():
                missing = missing_metrics(ports[port], names)
                check(f"{release.name} metrics of {program} at {port}", not missing, ", ".join(missing))
            for port, listed in routes[program].items():
                missing = [route for route in listed if not has_route(ports[port], route)]
                check(f"{release.name} routes of {program} at {port}", not missing, ", ".join(missing))


def record(release):
    recorded = {}
    for program, routes in json.loads((release / "routes.json").read_text()).items():
        with ports_of(program) as ports:
            time.sleep(SETTLE_SECONDS_MAX / 10)
            recorded[program] = {port: metrics(ports[port]) for port in routes if "GET /metrics" in routes[port]}
    (release / "metrics.json").write_text(json.dumps(recorded, indent=1) + "\n")


if sys.argv[2:3] == ["--record"]:
    record(pathlib.Path(sys.argv[3]))
else:
    for release in releases():
        if (release / "routes.json").exists():
            check_release(release)
    finish()
