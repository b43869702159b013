"""Tests unmodified web applications behind a balancer with a one- or two-line configuration.

Every route of each application is checked twice: first with two replicas that the test starts and lists by address, and
then with two replicas that the balancer starts.
"""

import sys
import time

from balancer.applications import COMMANDS, Replica, applications
from balancer.server import Balancer
from balancer.test_bodies import MEMORY_MAX, watched
from balancer.visitor import Visitor, check_application

REPLICAS = 2
FOLDER = []  # holds the directory of the applications


def check(name, how, *lines):
    """Checks the application through a balancer that has `lines` as its configuration."""
    config = FOLDER[0] / "balancer.toml"
    config.write_text("\n".join(lines) + "\n")
    began, summaries = time.monotonic(), []
    with Balancer("--config", str(config), folder=FOLDER[0]) as balancer, Visitor() as visitor:
        balancer.settled(REPLICAS)
        ready = time.monotonic()
        grown = watched(balancer, lambda: summaries.append(check_application(visitor, balancer.site, name)))
    seconds = f"ready after {ready - began:.1f} s, all seen {time.monotonic() - ready:.1f} s later"
    print(f"    {name}, {how}: {seconds}, {summaries[0]}, memory grew by {grown >> 20} MiB")
    assert grown < MEMORY_MAX, grown


def check_both(name):
    with Replica(name, FOLDER[0]) as one, Replica(name, FOLDER[0]) as other:
        check(name, "static", f'replica-address = ["{one.address}", "{other.address}"]')
    check(name, "started", f'replica-command = "{COMMANDS[name]}"', f"replicas = {REPLICAS}")


def test_flask_with_gunicorn():
    check_both("Flask")


def test_django_with_gunicorn():
    check_both("Django")


def test_express_with_websockets():
    check_both("Express")


def test_uvicorn_with_websockets():
    check_both("uvicorn")


def test_nginx_with_files():
    check_both("nginx")


def test_python_http_server():
    check_both("http.server")


if __name__ == "__main__":
    with applications() as folder:
        FOLDER.append(folder)
        run(sys.modules[__name__])
