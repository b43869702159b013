"""Distinguishes the shutdown of a Jupyter kernel from an interrupt by its user."""

from __future__ import annotations

import sys
import time

# Jupyter interrupts a kernel just before it requests a shutdown. After an interrupt, the client waits this long to see
# whether a shutdown request follows.
SHUTDOWN_SECONDS_MAX = 1.0


def is_closing() -> bool:
    """Whether the KeyboardInterrupt that is being handled is part of the shutdown of a notebook's kernel."""
    ipython = sys.modules.get("IPython")
    shell = ipython.get_ipython() if ipython else None
    if shell is None or not hasattr(shell, "kernel"):
        return False
    until = time.monotonic() + SHUTDOWN_SECONDS_MAX
    while not shell.exit_now and time.monotonic() < until:
        time.sleep(0.01)
    return bool(shell.exit_now)
