"""Tests the two causes of EADDRNOTAVAIL, in the module's own network: exhausted ports, and an address without a local counterpart."""

import contextlib
import pathlib
import socket

import pytest
from support.waiting import until

from balancer.routed import serving
from balancer.server import Balancer

pytestmark = pytest.mark.usefixtures("own_network")


@contextlib.contextmanager
def kernel_setting(name, value):
    path = pathlib.Path("/proc/sys/net", name)
    old = path.read_text()
    path.write_text(value)
    try:
        yield
    finally:
        path.write_text(old)


def test_a_request_and_a_health_check_wait_for_a_local_port():
    with serving('health-interval = "50ms"\nREPLICA') as site, site.connect() as client:
        site.balancer.settled(1)
        logged = site.balancer.process.logged
        with socket.create_server(("127.0.0.1", 2000)), kernel_setting("ipv4/ip_local_port_range", "2000 2000"):
            client.sendall(b"POST / HTTP/1.1\r\nHost: site\r\nContent-Length: 2\r\n\r\nhi")
            for subject in "a request", "a health check":
                until(lambda subject=subject: f"{subject} was delayed because of" in logged(), "the warning")
        assert client.recv(12) == b"HTTP/1.1 200"
        assert "Server-1" not in logged()


def test_disabled_ipv6_is_no_shortage():
    with kernel_setting("ipv6/conf/lo/disable_ipv6", "1"):
        with Balancer("--replicas", "1") as balancer:
            balancer.settled(1)
        with Balancer("--replica-address", "[::1]:8000") as balancer:
            until(lambda: balancer.replicas()["Server-1"]["state"] == "dead", "the failed check")
