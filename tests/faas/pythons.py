"""Selects the Python interpreters of the workers."""

import os
import shutil
import subprocess
import sys

from support.timeouts import WAIT_SECONDS_MAX


def environment(**variables: str) -> dict[str, str]:
    """Returns the environment for a program. Workers run the first python3 in PATH, which is set to the current one."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("RINGWISE_")}
    path = os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()])
    return {**inherited, "PATH": path, **variables}


def installed() -> list[str]:
    """Returns the current interpreter, and those in PATH of version 3.8 or later."""
    found = {sys.executable}
    for version in (f"3.{minor}" for minor in range(8, 15)):
        if program := shutil.which(f"python{version}"):
            env = {**os.environ, "PYENV_VERSION": version}
            words = [program, "-c", "import sys; print(sys.executable, end='')"]
            done = subprocess.run(words, env=env, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)
            found.add(done.stdout)
    return sorted({os.path.realpath(path) for path in found if path})
