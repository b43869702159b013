"""Runs the commands of a page of the manual, as a reader would type them from top to bottom.

Each page gets its own shell, directory, network namespace and PID namespace. Every port is therefore free, nothing
outside is reachable, and all processes are killed after the page's last command.

`document.py` defines which lines are commands. If the page shows output below a command, the command must print those
lines, in order. Otherwise, it must exit with status 0.
"""

from __future__ import annotations

import os
import pathlib
import pty
import queue
import re
import subprocess
import sys
import tempfile
import threading
import time

from support.processes import Process
from support.programs import PROGRAMS, ROOT
from support.timeouts import WAIT_SECONDS_MAX

from docs import document

# The pages that have their own test module, by their directory.
DHT_TOPICS = ("dht",)
JOB_TOPICS = ("faas", "scheduler")
# The pages whose blocks a reader pastes whole, instead of typing one command after another.
PASTED_PAGES = ("docs/tour.md",)
# The pages outside the manual that are checked like it.
CONTRIBUTORS_PAGES = ("scripts/scaling/README.md", "tests/soak/README.md")
# How long to wait, after a command has exited, for expected output that a background program prints in response.
LATE_SECONDS_MAX = 20
DONE = re.compile(r"(.*)<done (\d+)>$")
# Python's HTTP server writes this text and its line ending separately, so a READY line can come between them.
REPLICA_BANNER = re.compile(r"^Serving HTTP on \S+ port \d+ \(\S+\) \.\.\.")
UNSHARE = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
# The addresses of the machines in multi-machine examples.
NETWORK = "ip link set lo up; for n in 1 2 3 4; do ip address add 10.0.0.$n/24 dev lo; done"


class Shell:
    """A bash in `folder`. It reads commands from a separate pipe, so a command cannot consume the next one as input."""

    def __init__(self, folder: pathlib.Path) -> None:
        reads, self.commands = os.pipe()
        self.lines: queue.Queue[str | None] = queue.Queue()
        prints = self.open_terminal()
        # Background programs get a second terminal, so that their logs cannot interrupt a line of a command's output.
        self.background = self.open_terminal()
        self.process = Process(
            [*UNSHARE, "bash", f"/dev/fd/{reads}"],
            cwd=folder,
            env=environment(folder),
            pass_fds=[reads, self.background],
            stdout=prints,
            stderr=prints,
        )
        for descriptor in reads, prints, self.background:
            os.close(descriptor)
        why = self.run(document.Command(0, NETWORK))
        assert not why, why

    def open_terminal(self) -> int:
        """Returns a terminal whose output goes to `lines`. curl and redis-cli print differently without a terminal."""
        reads, prints = pty.openpty()
        threading.Thread(target=self.read, args=[reads], daemon=True).start()
        return prints

    def read(self, terminal: int) -> None:
        try:
            with os.fdopen(terminal, errors="replace", newline="\n") as lines:
                for line in lines:
                    self.lines.put(line.rstrip("\r\n").rpartition("\r")[2])
        except OSError:  # all processes have closed the terminal
            self.lines.put(None)

    def run(self, command: document.Command) -> str:
        """Runs a command. Returns a description of the failure, or an empty string on success."""
        # Like a user, wait for a background program's READY line.
        typed = command.without_comment()
        background = typed.endswith("&")
        missing = list(command.shown or (["READY …"] if background else []))
        # After `kill %N`, wait for the job to exit, so that bash reuses the number N for the next background job.
        then = typed.replace("kill", "wait") if re.fullmatch(r"kill( %\d)+", typed) else ":"
        text = f"{{ {typed} }} >&{self.background} 2>&1" if background else command.text
        os.write(self.commands, f'{text}\necho "<done $?>"\n{then}; jobs > /dev/null\n'.encode())
        printed, status = [], None
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while status is None or missing:
            try:
                line = self.lines.get(timeout=max(0, deadline - time.monotonic()))
            except queue.Empty:
                line = None
            if line is None:
                if status is None:
                    self.process.kill_tree()
                break
            if done := DONE.match(line):
                line, status = done[1], int(done[2])
                deadline = deadline if background else time.monotonic() + LATE_SECONDS_MAX
            printed.append(line)
            if missing and document.matches(missing[0], REPLICA_BANNER.sub("", line) or line):
                missing.pop(0)
        if status is None:
            why = f"did not end within {WAIT_SECONDS_MAX} s, or ended the shell; it printed:"
        elif missing:
            why = f"`{missing[0]}` was not printed, but:"
        elif status != 0 and not command.shown:
            why = f"status {status}; it printed:"
        else:
            return ""
        return "\n".join([why, *printed])

    def end(self) -> None:
        """Closes the command pipe. Bash then exits, which ends all processes that it started."""
        os.close(self.commands)
        try:
            self.process.wait(WAIT_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self.process.kill_tree()


def environment(folder: pathlib.Path) -> dict[str, str]:
    """Returns our environment, with the programs in PATH and the Python client in PYTHONPATH."""
    path = [str(PROGRAMS), str(pathlib.Path(sys.executable).parent), os.environ["PATH"]]
    client = str(ROOT / "systems/faas/client/src")
    inherited = {name: value for name, value in os.environ.items() if name != "XDG_STATE_HOME"}
    return {**inherited, "PATH": ":".join(path), "HOME": str(folder), "PYTHONPATH": client, "TERM": "dumb"}


def populate(folder: pathlib.Path, files: dict[str, str]) -> None:
    """Fills the working directory with the files that the page shows, and with symlinks to the repository."""
    # Write the files before creating the symlinks. Otherwise a file could be written through a symlink into the
    # repository.
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    for entry in ROOT.iterdir():
        if entry.name not in ("target", "venv") and not (folder / entry.name).exists():
            (folder / entry.name).symlink_to(entry)
    (folder / "target").mkdir()
    (folder / "target/release").symlink_to(PROGRAMS)
    # This stands in for the reader's virtual environment, because a job of the scheduler does not inherit PYTHONPATH.
    python = folder / "venv/bin/python3"
    python.parent.mkdir(parents=True)
    python.write_text(f'#!/bin/sh\nPYTHONPATH="{environment(folder)["PYTHONPATH"]}" exec "{sys.executable}" "$@"\n')
    python.chmod(0o755)


def pages() -> list[str]:
    """Returns the paths of all pages, relative to the repository."""
    return [
        "README.md",
        *CONTRIBUTORS_PAGES,
        *sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("docs/**/*.md")),
    ]


def pages_with_commands(*topics: str) -> list[str]:
    """Returns the pages of the topics. Without topics, returns the pages that have no test module of their own."""

    def is_selected(name: str) -> bool:
        base = name.removeprefix("docs/")
        return base.startswith(topics) if topics else not base.startswith(DHT_TOPICS + JOB_TOPICS)

    return [name for name in pages() if is_selected(name) and document.has_commands((ROOT / name).read_text())]


def check_commands(name: str) -> None:
    read = document.read_as_pasted if name in PASTED_PAGES else document.read
    page = read((ROOT / name).read_text())
    assert page.commands
    failures = []
    with tempfile.TemporaryDirectory(prefix="ringwise-page-", ignore_cleanup_errors=True) as place:
        folder = pathlib.Path(place)
        folder.chmod(0o755)  # faas functions and scheduler jobs run as other users, who need access.
        populate(folder, page.files)
        shell = Shell(folder)
        try:
            for command in page.commands:
                if why := shell.run(command):
                    failures.append(f"{name}:{command.line}: {command.text}\n{why}")
                if shell.process.poll() is not None:
                    break
        finally:
            shell.end()
    assert not failures, "\n".join(failures)
