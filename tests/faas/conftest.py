"""The fixtures of the faas tests."""

import tempfile
from pathlib import Path

import pytest

pytest.register_assert_rewrite(
    "faas.calls", "faas.deployment", "faas.dispatcher", "faas.package", "faas.server", "faas.slot"
)

from support.installs import TESTS, python_with

from faas.deployment import Deployment
from faas.package import Package
from faas.stores import KINDS, Stores


def pytest_generate_tests(metafunc):
    """Runs a test that uses `stores` with each kind in its module's STORES, or with every kind under --full."""
    if "stores" in metafunc.fixturenames:
        kinds = KINDS if metafunc.config.getoption("--full") else getattr(metafunc.module, "STORES", ["memory"])
        metafunc.parametrize("stores", kinds, indirect=True, scope="module")
    if "shared_stores" in metafunc.fixturenames:
        kinds = ["redis", "dht"] if metafunc.config.getoption("--full") else ["redis"]
        metafunc.parametrize("shared_stores", kinds, indirect=True, scope="module")


@pytest.fixture(scope="module")
def stores(request):
    with Stores(request.param) as stores:
        yield stores


@pytest.fixture(scope="module")
def shared_stores(request):
    with Stores(request.param) as stores:
        yield stores


@pytest.fixture
def public_path():
    """A temporary directory that functions can read, even if they run as another user."""
    with tempfile.TemporaryDirectory(prefix="ringwise-faas-", ignore_cleanup_errors=True) as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


@pytest.fixture
def site(public_path):
    with Deployment(public_path) as site:
        yield site


@pytest.fixture(scope="module")
def package():
    with Package(python_with(TESTS / "faas/requirements-client.txt")) as package:
        yield package
