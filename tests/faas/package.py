"""Builds the `ringwise` Python package, and installs its wheel as a user would."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.processes import Process
from support.programs import FAAS, ROOT
from support.timeouts import WAIT_SECONDS_MAX

from faas.server import Faas
from faas.stores import Stores

SOURCE = ROOT / "systems/faas/client"

# A typical user script. The client must send `math` and `helper` along with the functions.
SCRIPT = """
import math
import sys
from ringwise import Client

client = Client()

def helper(r):
    return math.pi * r * r

@client.function(retries=2, timeout=60)
def area(r): return helper(r)

"""
# This part is separate because importing pandas takes a second.
TABLE = """
import pandas

@client.function
def table(rows):
    return pandas.DataFrame({"r": range(rows), "area": [helper(r) for r in range(rows)]})

"""


def site_packages(python: Path) -> Path:
    return next(python.parents[1].glob("lib/*/site-packages"))


def check(*words: object, **options: Any) -> None:
    subprocess.run(list(map(str, words)), check=True, timeout=WAIT_SECONDS_MAX, **options)


class Package(contextlib.ExitStack):
    """A new virtual environment with the wheel installed. It also sees the packages of the interpreter `base`.

    `python` is its interpreter, and `dist` is the directory with the wheel and the source distribution.
    """

    def __init__(self, base: Path) -> None:
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="ringwise-client-")))
        self.folder.chmod(0o755)  # Functions run as other users, who must be able to read this environment.
        self.dist = self.folder / "dist"
        self.python = self.folder / "user/bin/python3"
        check(base, "-m", "hatchling", "build", "-d", self.dist, cwd=SOURCE)
        check(base, "-m", "venv", "--without-pip", self.folder / "user")
        (site_packages(self.python) / "base.pth").write_text(f"{site_packages(base)}\n")
        install = ["install", "--quiet", "--disable-pip-version-check", "--no-index", *self.dist.glob("*.whl")]
        check(self.python, "-m", "pip", *install)

    @contextlib.contextmanager
    def served(self, store: str) -> Iterator[Faas]:
        """Runs a service whose workers use this environment."""
        with Faas("--workers", 2, "--python", self.python, mode="local", store=store) as faas:
            yield faas

    def run(self, url: str, *words: object, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs the interpreter as a client of the service at `url`."""
        how = {"env": client_environment(url), "capture_output": True, "text": True, **options}
        return subprocess.run([self.python, *words], timeout=2 * WAIT_SECONDS_MAX, check=False, **how)

    def run_own_tests(self, stores: Stores, *options: object) -> None:
        """Runs the package's test suite against the installed package. No test may be skipped."""
        env = {**os.environ, "RINGWISE_FAAS": FAAS, "RINGWISE_FAAS_STORE": stores.url or stores.kind}
        command = [self.python, "-B", "-m", "pytest", "-q", "-ra", "--tb=short", "-p", "no:cacheprovider", *options]
        suite = Process(command, cwd=SOURCE, env=env)
        assert suite.wait() == 0, suite.logged()
        assert "SKIPPED" not in suite.logged()


def client_environment(url: str) -> dict[str, str]:
    return {**os.environ, "RINGWISE_URL": url}
