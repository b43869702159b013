"""The servers that `dht` is compared with, and the commands that each of them is the reference for.

Redis 7.4 is the reference for all commands that exist in that version, because released clients of `dht` rely on its replies. For a
newer command, the reference is the first server in `PACKAGES` that has the command. If micromamba is available, these
servers are installed from conda-forge into target/servers. `dht` is always compared with the system's redis-server too,
because that server is the only reference on a machine without micromamba.
"""

import dataclasses
import pathlib
import re
import subprocess

from support.installs import conda_program
from support.redis_server import installed
from support.timeouts import WAIT_SECONDS_MAX

PACKAGES = [("redis-server", "7.4.7"), ("redis-server", "8.8.0"), ("valkey-server", "9.1.0")]


@dataclasses.dataclass
class Reference:
    program: str
    version: tuple[int, ...]

    def __str__(self) -> str:
        return f"{pathlib.Path(self.program).name} {'.'.join(map(str, self.version))}"

    @property
    def is_newer(self) -> bool:
        """Whether the server is a reference only for the commands that Redis 7.4 lacks."""
        return self.version >= (8,)


def references() -> tuple[list[Reference], list[str]]:
    """Returns the available servers in order of precedence, and a sentence for each server that is unavailable."""
    programs, unavailable = [], []
    for name, version in PACKAGES:
        try:
            programs.append(str(conda_program(name, version)))
        except (OSError, subprocess.SubprocessError) as error:
            unavailable.append(f"{name} {version} could not be installed: {error}")
    return [Reference(program, version_of(program)) for program in [*programs, installed()]], unavailable


def version_of(program: str) -> tuple[int, ...]:
    found = re.search(
        r"v=(\d+)\.(\d+)", subprocess.check_output([program, "--version"], text=True, timeout=WAIT_SECONDS_MAX)
    )
    assert found, f"{program} --version prints no version"
    return tuple(map(int, found.groups()))
