"""Runs any one of the programs for the duration of a block."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from support.processes import Process, ready, stop
from support.programs import PROGRAMS


@contextlib.contextmanager
def serving(program: str, *words: object, folder: Path | str | None = None) -> Iterator[dict[str, str]]:
    """Starts a program in `folder`, and yields the fields of its READY line. SIGTERM must then end it with status 0."""
    with Process([PROGRAMS / program, *words], cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        yield ready(process, program)
        stop(process)
