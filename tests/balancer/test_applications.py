"""Tests unmodified web applications behind a balancer with a one- or two-line configuration.

Every route of each application is checked twice: first with two replicas that the test starts and lists by address, and
then with two replicas that the balancer starts.
"""

import pytest

from balancer.applications import COMMANDS, STATIC_SITES, start_replica
from balancer.server import MEMORY_MAX, Balancer, watched
from balancer.visitor import Visitor, big_body, check_application

REPLICAS = 2


def check(name, folder, config, big):
    (folder / "balancer.toml").write_text(config)
    if name in STATIC_SITES:
        (folder / "site/big").write_bytes(big)
    with Balancer("--config", "balancer.toml", folder=folder) as balancer, Visitor() as visitor:
        balancer.settled(REPLICAS)
        assert watched(balancer, lambda: check_application(visitor, balancer.site, name, big)) < MEMORY_MAX


@pytest.mark.parametrize("name", COMMANDS)
def test_application_works_at_listed_addresses(name, applications, full):
    addresses = [start_replica(name, applications) for _ in range(REPLICAS)]
    check(name, applications, f"replica-address = {addresses}\n", big_body(is_huge=full))


@pytest.mark.parametrize("name", COMMANDS)
def test_application_works_when_the_balancer_starts_it(name, applications):
    config = f'replica-command = "{COMMANDS[name]}"\nreplicas = {REPLICAS}\n'
    check(name, applications, config, big_body(is_huge=True))
