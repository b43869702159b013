"""The maps that still have items to submit. Their calls must run even if the program never reads the results."""

from __future__ import annotations

import contextlib
import threading

from .background import current_queue
from .connection import LOG
from .errors import NoServiceError
from .exiting import fail_exit
from .mapping import Calls

# Maps each open map to the `OpenMaps` of its client. Being global, it keeps alive a client that the program drops.
_open: dict[Calls, OpenMaps] = {}


class OpenMaps:
    """The open maps of one client in one process."""

    def __init__(self, is_unlimited: bool) -> None:
        self.is_unlimited = is_unlimited

    def add(self, calls: Calls) -> None:
        """Tracks a map until it has submitted its last item or is cancelled."""
        _open[calls] = self
        calls.on_closed = lambda: _open.pop(calls, None)

    def clear(self, error: BaseException | None = None) -> None:
        """Stops submitting items, because the program has cancelled its tasks or the client has failed with `error`."""
        for calls in self._all():
            calls.abort(error)

    def on_failure(self) -> None:
        """Stops reading the iterables after an exception in the program, because they may be endless."""
        for calls in self._all():
            calls.runs_to_end = False

    def on_dropped(self, calls: Calls, may_exit_abruptly: bool) -> None:
        """Continues a map whose iterator the program has dropped unread. The garbage collector may call this."""
        calls.is_dropped = True
        if _open.get(calls) is not self:
            return
        if may_exit_abruptly and current_queue() is None:
            self._finish(calls)
        elif calls.is_read_ahead():  # The program's iterables may work only in its own thread.
            with contextlib.suppress(RuntimeError):  # The interpreter is exiting, and `finish` submits the calls.
                threading.Thread(target=_submit_in_background, args=(calls,), name="ringwise map", daemon=True).start()

    def flush(self) -> None:
        """Submits the remaining calls of the maps that are known to end."""
        for calls in self._all():
            if calls.is_short() and (error := self._submit(calls)):
                raise error

    def submit_rest(self) -> Exception | None:
        """Submits the remaining calls at `shutdown`. Returns the first error of a map, and logs the others."""
        errors = [error for calls in self._all() if (error := self._submit(calls))]
        for error in errors[1:]:
            LOG.error("a map failed, so its remaining items did not run", exc_info=error)
        return errors[0] if errors else None

    def finish(self) -> None:
        """Submits the remaining calls at exit, and logs each map that stays incomplete."""
        for calls in self._all():
            self._finish(calls)

    def _submit(self, calls: Calls) -> Exception | None:
        try:
            calls.submit_rest(is_unlimited=self.is_unlimited)
        except NoServiceError:
            raise  # The map stays open, so the exit continues or reports it.
        except Exception as error:  # noqa: BLE001 (the iterables can raise anything)
            calls.abort(error)
            return error
        return None

    def _finish(self, calls: Calls) -> None:
        try:
            calls.submit_rest(is_final=True, is_unlimited=self.is_unlimited)
        except Exception:  # noqa: BLE001 (the iterables can raise anything, and there is no caller to receive it)
            fail_exit()
            LOG.exception("a map failed after %d tasks, so its remaining items did not run", calls.submitted)
        else:
            if calls in _open:
                LOG.warning("a map ended unread after %d tasks, so any further items did not run", calls.submitted)
        _open.pop(calls, None)

    def _all(self) -> list[Calls]:
        return [calls for calls, owner in _open.copy().items() if owner is self]


def _submit_in_background(calls: Calls) -> None:
    with contextlib.suppress(Exception):  # The map stays open, so `shutdown` or the exit continues or reports it.
        calls.submit_rest()
