"""Selects the Python interpreters of the workers."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from support import installs
from support.timeouts import WAIT_SECONDS_MAX

# The oldest and the newest Python that the client supports, with the packages that its tests need there.
EXTREMES = {
    "3.8": "cloudpickle==3.1.3 numpy==1.24.4 pytest==8.3.5",
    "3.15": "cloudpickle==3.1.3 numpy==2.6.0 pytest==9.2.0",
}


def environment(**variables: str) -> dict[str, str]:
    """Returns the environment for a program. Workers run the first python3 in PATH, which is set to the current one."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("RINGWISE_")}
    path = os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()])
    return {**inherited, "PATH": path, **variables}


def installed() -> list[str]:
    """Returns the current interpreter, and those in PATH of version 3.8 or later."""
    found = {sys.executable}
    for version in (f"3.{minor}" for minor in range(8, 16)):
        if program := shutil.which(f"python{version}"):
            env = {**os.environ, "PYENV_VERSION": version}
            words = [program, "-c", "import sys; print(sys.executable, end='')"]
            done = subprocess.run(words, env=env, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)
            found.add(done.stdout)
    return sorted({os.path.realpath(path) for path in found if path})


def extreme(version: str) -> Path:
    """Installs one of `EXTREMES` from conda-forge, and returns the interpreter of an environment with its packages."""
    base = installs.conda_program("python", version)
    folder = installs.INSTALLS / f"python-{version}"
    python = folder / "bin/python3"

    def install() -> None:
        installs.run(base, "-m", "venv", folder)
        installs.run(python, "-m", "pip", "install", "-q", "--disable-pip-version-check", *EXTREMES[version].split())

    installs.once(folder, EXTREMES[version], install)
    return python
