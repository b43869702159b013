"""Installs third-party packages under target/, when a test first needs them or tests/prepare.py asks for them."""

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from support.programs import ROOT

TESTS = ROOT / "tests"
INSTALLS = ROOT / "target/installs"
INSTALL_SECONDS_MAX = 900


def run(*words: object, **options: object) -> None:
    subprocess.run(list(map(str, words)), check=True, timeout=INSTALL_SECONDS_MAX, **options)


def once(folder: Path, version: str, install: Callable[[], None]) -> Path:
    """Calls `install` to create `folder`, unless it holds a complete installation of `version`. Returns `folder`.

    Tests run in parallel, so a lock serializes the callers. A marker file shows that an installation was completed.
    """
    marker = folder / "installation-complete"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with open(folder.parent / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not marker.exists() or marker.read_text() != version:
            shutil.rmtree(folder, ignore_errors=True)
            install()
            marker.write_text(version)
    return folder


def folder_for(source: Path) -> Path:
    return INSTALLS / "-".join(source.relative_to(ROOT).with_suffix("").parts)


def node_modules(package: Path) -> Path:
    """Installs the locked dependencies of the Node package in that directory. Returns the value for NODE_PATH."""
    folder = folder_for(package)

    def install() -> None:
        folder.mkdir()
        for name in ("package.json", "package-lock.json"):
            shutil.copy(package / name, folder)
        run("npm", "ci", "--silent", "--no-fund", "--no-audit", cwd=folder)

    return once(folder, (package / "package-lock.json").read_text(), install) / "node_modules"


def python_with(requirements: Path) -> Path:
    """Creates a virtual environment with the packages of a requirements file, and returns its interpreter."""
    folder = folder_for(requirements)
    python = folder / "bin/python3"

    def install() -> None:
        run(sys.executable, "-m", "venv", folder)
        run(python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement", requirements)

    once(folder, requirements.read_text(), install)
    return python


def cargo_output(crate: Path) -> Path:
    """Builds a crate that is a workspace of its own, and returns the directory of its programs."""
    folder = folder_for(crate)
    run("cargo", "build", "--locked", "--quiet", cwd=crate, env={**os.environ, "CARGO_TARGET_DIR": str(folder)})
    return folder / "debug"


def conda_program(name: str, version: str) -> Path:
    """Installs a package from conda-forge, and returns the path of its program. Raises OSError without micromamba."""
    folder = ROOT / "target/servers" / f"{name}-{version}"
    once(folder, "", lambda: run("micromamba", "create", "-qy", "-p", folder, "-c", "conda-forge", f"{name}={version}"))
    return folder / "bin" / name
