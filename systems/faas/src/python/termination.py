"""Lets the zygote and its slots survive SIGTERM, because the worker decides when they end.

A service manager such as systemd sends the signal to all processes of a worker, whose running tasks must still finish.
The processes that a task starts must remain stoppable, so the signal gets an empty handler: `exec` would keep SIG_IGN.
"""

from __future__ import annotations

import os
import signal
import threading
from signal import SIGTERM, pthread_sigmask
from typing import Any

forking = threading.local()


def ignore(*_: Any) -> None:
    pass


def protect_zygote() -> Any:
    """Returns the previous handler, which an imported module may have installed."""
    return signal.signal(SIGTERM, ignore)


def protect_slot(imported_handler: Any) -> None:
    if callable(imported_handler):
        signal.signal(SIGTERM, imported_handler)
    else:
        signal.siginterrupt(SIGTERM, False)  # Native code may not expect EINTR.
        os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=restore_default)


def block() -> None:
    """Keeps a signal for a new child pending until the child has the default action."""
    forking.was_blocked = SIGTERM in pthread_sigmask(signal.SIG_BLOCK, [SIGTERM])


def unblock() -> None:
    if not forking.was_blocked:
        pthread_sigmask(signal.SIG_UNBLOCK, [SIGTERM])


def restore_default() -> None:
    if signal.getsignal(SIGTERM) is ignore:
        signal.signal(SIGTERM, signal.SIG_DFL)
    unblock()
