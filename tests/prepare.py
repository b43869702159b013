"""Installs the third-party packages of all tests in advance, so that no installation disturbs a running test."""

from support import installs
from support.reference_servers import references

for lock in installs.TESTS.rglob("package-lock.json"):
    installs.node_modules(lock.parent)
for requirements in installs.TESTS.glob("*/requirements*.txt"):
    installs.python_with(requirements)
installs.cargo_output(installs.TESTS / "dht/redis_rs")
for reason in references()[1]:
    print(reason)
