"""The fixtures of the tests of dht."""

import subprocess
import tempfile
from pathlib import Path

import pytest
from support.installs import conda_program
from support.redis_server import installed
from support.reference_servers import PACKAGES, Reference, version_of

from dht.server import AS_CLUSTER, Server


@pytest.fixture
def server():
    """A dht with the default options."""
    with Server() as server:
        yield server


@pytest.fixture
def cluster_server():
    """A dht that presents each of its cores as a node of a cluster."""
    with Server(*AS_CLUSTER) as server:
        yield server


@pytest.fixture(autouse=True)
def state_home(monkeypatch):
    """Gives each test its own default data directories, and returns their parent. Some tests need `tmp_path` to stay empty."""
    with tempfile.TemporaryDirectory(prefix="ringwise-state-", ignore_cleanup_errors=True) as path:
        monkeypatch.setenv("XDG_STATE_HOME", path)
        yield Path(path, "ringwise/dht")


def reference_for(package):
    try:
        program = str(conda_program(*package)) if package else installed()
    except (OSError, subprocess.SubprocessError) as error:
        pytest.skip(f"{' '.join(package)} could not be installed: {error}")
    return Reference(program, version_of(program))


@pytest.fixture(params=[*PACKAGES, None], ids=lambda package: "-".join(package or ["system"]))
def reference(request):
    """Each version of Redis and Valkey that dht is compared with."""
    return reference_for(request.param)


@pytest.fixture(scope="session")
def redis_7_4():
    """The program of the main reference."""
    return reference_for(PACKAGES[0]).program


@pytest.fixture(scope="session")
def redis_8_8():
    """The program of the reference for newer commands."""
    return reference_for(PACKAGES[1]).program
