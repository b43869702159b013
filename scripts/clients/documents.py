"""The commands of README.md and docs/, as somebody types them who reads a page from top to bottom.

    documents.py PROGRAM [PAGE...]     PROGRAM is one of the folder where all of them are

Each page has a shell, a folder and a network of its own: so every port is free, nothing outside is reached, and all that was
started ends with the page. A command has to print the lines that are shown below it, in their order, or end with status 0 where
there are none. `_document.py` says which lines of a page are commands. Links have to lead somewhere, too, and
a copy of a file has to equal it.
"""

from __future__ import annotations

import concurrent.futures
import functools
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
from typing import TYPE_CHECKING

import _document
import _links
from _server import root_or_skip

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
PROGRAMS = pathlib.Path(sys.argv[1]).resolve().parent
# A busy machine and debug programs: a cluster of the scheduler takes some seconds to start.
SECONDS_MAX = 40
# For what a command makes another program print.
LATE_SECONDS_MAX = 10
# A command within a sentence.
MENTIONED = re.compile(r"`((?:balancer|dht|faas|loadgen|scheduler|waves) [a-z]+)( [^`]*)?`")
DONE = re.compile(r"(.*)<done (\d+)>$")
UNSHARE = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
# The addresses are those of the machines in examples with several.
NETWORK = "ip link set lo up; for n in 1 2 3 4; do ip address add 10.0.0.$n/24 dev lo; done"


class Shell:
    """A bash in `folder` that reads commands from a pipe of its own, so that none of them finds the next in its input."""

    def __init__(self, folder: pathlib.Path) -> None:
        reads, self.commands = os.pipe()
        # curl and redis-cli print something else where no terminal is.
        self.terminal, prints = pty.openpty()
        self.process = subprocess.Popen(
            [*UNSHARE, "bash", f"/dev/fd/{reads}"],
            cwd=folder,
            env=environment(folder),
            pass_fds=[reads],
            stdin=subprocess.DEVNULL,
            stdout=prints,
            stderr=prints,
        )
        os.close(reads)
        os.close(prints)
        self.lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()
        self.run(_document.Command(0, NETWORK))

    def read(self) -> None:
        try:
            with os.fdopen(self.terminal, errors="replace", newline="\n") as lines:
                for line in lines:
                    self.lines.put(line.rstrip("\r\n").rpartition("\r")[2])
        except OSError:  # nobody has the terminal any more
            self.lines.put(None)

    def run(self, command: _document.Command) -> str:
        """Nothing, or what is wrong."""
        # Who types waits until a program in the background says that it serves.
        typed = command.without_comment()
        background = typed.endswith("&")
        missing = list(command.shown or (["READY …"] if background else []))
        # Whoever ends a job sees its end, after which the next job has its number.
        then = typed.replace("kill", "wait") if re.fullmatch(r"kill( %\d)+", typed) else ":"
        os.write(self.commands, f'{command.text}\necho "<done $?>"\n{then}; jobs > /dev/null\n'.encode())
        printed, status = [], None
        deadline = time.monotonic() + SECONDS_MAX
        while status is None or missing:
            try:
                line = self.lines.get(timeout=max(0, deadline - time.monotonic()))
            except queue.Empty:
                line = None
            if line is None:
                if status is None:
                    self.kill()
                break
            if done := DONE.match(line):
                line, status = done[1], int(done[2])
                deadline = deadline if background else time.monotonic() + LATE_SECONDS_MAX
            printed.append(line)
            if missing and _document.matches(missing[0], line):
                missing.pop(0)
        if status is None:
            why = f"did not end within {SECONDS_MAX} s, or ended the shell; it printed:"
        elif missing:
            why = f"`{missing[0]}` was not printed, but:"
        elif status != 0 and not command.shown:
            why = f"status {status}; it printed:"
        else:
            return ""
        return "\n".join([why, *printed])

    def end(self) -> None:
        """Bash ends where its commands do, and with it all that it started."""
        os.close(self.commands)
        try:
            self.process.wait(SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self) -> None:
        """Kills bash, not `unshare`, which then waits until nothing is left of what bash started."""
        subprocess.run(["pkill", "-KILL", "--parent", str(self.process.pid)], check=False)
        self.process.wait()


def environment(folder: pathlib.Path) -> dict[str, str]:
    """Ours, with the programs in the path, and the Python client as pip installs it."""
    path = [str(PROGRAMS), str(pathlib.Path(sys.executable).parent), os.environ["PATH"]]
    client = str(ROOT / "systems/faas/client/src")
    return {**os.environ, "PATH": ":".join(path), "HOME": str(folder), "PYTHONPATH": client, "TERM": "dumb"}


def furnish(folder: pathlib.Path, files: dict[str, str]) -> None:
    """What is in the folder where people type: the files that the page shows, and the tree."""
    # First, because later they would be written through the links, into the tree itself.
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    for entry in ROOT.iterdir():
        if entry.name != "target" and not (folder / entry.name).exists():
            (folder / entry.name).symlink_to(entry)
    (folder / "target").mkdir()
    (folder / "target/release").symlink_to(PROGRAMS)


@functools.cache
def manual(command: str) -> str:
    """What `--help` says of a command; nothing where there is none."""
    words = [PROGRAMS / command.split()[0], *command.split()[1:], "--help"]
    return subprocess.run(words, check=False, capture_output=True, text=True, timeout=SECONDS_MAX).stdout


def mentions(text: str) -> Iterator[str]:
    """What is wrong with commands within sentences, which are not run: they and their options have to exist."""
    for command, options in MENTIONED.findall(text):
        missing = [each for each in re.findall(r" (--[a-z-]+)", options) if each not in manual(command)]
        if missing or not manual(command):
            yield f"`{command}{options}`: there is no {' '.join(missing) or command}"


def stale_copies(text: str) -> Iterator[str]:
    """Blocks that differ from the file they show. Code gets into a page this way, because the file is what tests compile."""
    for file, shown in _document.COPY.findall(text):
        if not (ROOT / file).is_file() or (ROOT / file).read_text() != shown:
            yield f"its copy of {file} differs from that file: paste the file in again"


def run(path: pathlib.Path) -> list[str]:
    """What the page says that does not hold."""
    name, began = path.relative_to(ROOT), time.monotonic()
    text = path.read_text()
    page = _document.read(text)
    wrong = [f"{name}: {why}" for why in (*mentions(text), *stale_copies(text), *_links.broken(path))]
    with tempfile.TemporaryDirectory(prefix="ringwise-page-", ignore_cleanup_errors=True) as place:
        folder = pathlib.Path(place)
        folder.chmod(0o755)  # Functions and jobs run as users of their own.
        furnish(folder, page.files)
        shell = Shell(folder)
        try:
            for command in page.commands:
                if why := shell.run(command):
                    wrong.append(f"{name}:{command.line}: {command.text}\n{why}")
                if shell.process.poll() is not None:
                    break
        finally:
            shell.end()
    for line, reason in page.not_run:
        print(f"  {name}:{line}: not run: {reason}")
    print(f"  {name}: {len(page.commands)} commands, {len(wrong)} failed, {time.monotonic() - began:.1f} s")
    return wrong


def main() -> None:
    root_or_skip("makes network namespaces")
    pages = [pathlib.Path(page).resolve() for page in sys.argv[2:]]
    pages = pages or [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        wrong = [each for page in pool.map(run, pages) for each in page]
    print("\n".join(wrong))
    sys.exit(1 if wrong else 0)


if __name__ == "__main__":
    main()
