"""The fixtures of the balancer's tests."""

import os
import sys
import tempfile
from pathlib import Path

import pytest

pytest.register_assert_rewrite(
    *(f"balancer.{name}" for name in ["acme", "engine", "manual_replica", "releases", "routed", "server", "visitor"])
)

from support.installs import node_modules
from support.programs import ROOT

from balancer import origin
from balancer.applications import FILES


@pytest.fixture(autouse=True)
def close_origins():
    yield
    while origin.listening:
        origin.listening.pop().close()


@pytest.fixture
def node_packages(monkeypatch):
    monkeypatch.setenv("NODE_PATH", str(node_modules(ROOT / "tests/dht/node")))


@pytest.fixture
def applications(monkeypatch, node_packages):
    """A directory with the files of applications.py, in which its COMMANDS can be run."""
    # Set PATH as `source bin/activate` would. Debian installs nginx in /usr/sbin.
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin")
    # nginx's workers run as the user `nobody`, who cannot read `tmp_path`.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        folder = Path(temporary)
        folder.chmod(0o755)
        for name, text in FILES.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        yield folder
