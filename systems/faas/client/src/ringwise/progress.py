"""The progress line of a `map`."""

from __future__ import annotations

import importlib
import operator
import os
import sys
import time
from collections.abc import Iterable
from typing import Any, TextIO

from .futures import TaskFuture

DRAW_SECONDS = 0.1
WIDTH_USUAL = 80
BAR_WIDTH = 20


class Progress:
    """Shows the count, rate and remaining time on standard error. Only the thread that reads the results draws it."""

    def __init__(self, name: str, total: int | None, stream: TextIO) -> None:
        self.name, self.total, self.stream = name, total, stream
        self.done = 0
        self.began_at = time.monotonic()
        self.drawn_at = 0.0
        self.drawn_width = 0
        self.is_finished = False
        self.notebook = Notebook() if type(stream).__module__.startswith("ipykernel") else None
        self.is_live = self.notebook is not None or stream.isatty()

    @classmethod
    def of(cls, name: str, iterables: tuple[Iterable[Any], ...]) -> Progress:
        """Creates the progress line for a `map` over these iterables."""
        lengths = [operator.length_hint(iterable, -1) for iterable in iterables]
        known = [length for length in lengths if length >= 0]
        return cls(name, min(known) if known else None, sys.stderr)

    def add(self, count: int, _: TaskFuture[Any]) -> None:
        """Counts `count` finished calls. Several threads call this without a lock, so an update may be lost."""
        self.done += count

    def draw(self) -> None:
        """Draws the line, unless that was done a moment ago."""
        now = time.monotonic()
        if self.is_live and now - self.drawn_at >= DRAW_SECONDS:
            self.drawn_at = now
            self._write(self.line(now - self.began_at, self._width()))

    def finish(self) -> None:
        """Draws the final line, even if standard error is not a terminal."""
        if not self.is_finished:
            self.is_finished = True
            self._write(self.line(time.monotonic() - self.began_at, self._width(), is_last=True) + "\n")

    def line(self, seconds: float, width: int, is_last: bool = False) -> str:
        """Formats the line for an elapsed time of `seconds` and a terminal of `width` columns."""
        rate = self.done / seconds if seconds > 0 else 0.0
        count = f"{self.done:,}" if self.total is None else f"{self.done:,} of {self.total:,}"
        parts = [count, f"{rate:,.0f}/s" if rate >= 10 or not rate else f"{rate:.2g}/s"]
        if is_last:
            parts.append(f"in {_time(seconds)}")
        elif self.total is not None and rate:
            parts.append(f"{_time((self.total - self.done) / rate)} left")
        text = ", ".join(parts)
        if self.total:
            filled = min(BAR_WIDTH, BAR_WIDTH * self.done // self.total)
            bar = f"[{'#' * filled}{'.' * (BAR_WIDTH - filled)}] {text}"
            text = bar if len(bar) < width else text
        named = f"{self.name} {text}"
        return (named if len(named) < width else text)[: width - 1]

    def _width(self) -> int:
        """Returns the terminal's current width. It is read each time, because the user may resize the terminal."""
        try:
            return os.get_terminal_size(self.stream.fileno()).columns or WIDTH_USUAL
        except (OSError, ValueError, AttributeError):
            return WIDTH_USUAL

    def _write(self, line: str) -> None:
        if self.notebook:
            return self.notebook.show(line.rstrip("\n"))
        if self.is_live:
            # Overwrite the old text with spaces, because not every terminal can clear a line.
            width, text = self.drawn_width, line.rstrip("\n")
            self.drawn_width = len(text)
            line = "\r" + text.ljust(min(width, self._width() - 1)) + line[len(text) :]
        try:
            self.stream.write(line)
            self.stream.flush()
        except (OSError, ValueError):  # Standard error has been closed.
            self.is_live = False


class Notebook:
    """Shows progress as a notebook cell output that is updated in place.

    Redrawing with carriage returns, as on a terminal, would store every version of the line in the saved notebook.
    """

    def __init__(self) -> None:
        self.display: Any = importlib.import_module("IPython.display")
        self.handle: Any = None

    def show(self, line: str) -> None:
        """Replaces the displayed line with `line`."""
        content = {"text/plain": line}
        if self.handle is None:
            self.handle = self.display.display(content, raw=True, display_id=True)
        else:
            self.handle.update(content, raw=True)


def _time(seconds: float) -> str:
    if seconds < 10:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{rest:02}" if hours else f"{minutes}:{rest:02}"
