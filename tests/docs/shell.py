"""Runs the commands in README.md and docs/, as a reader would type them from top to bottom.

    documents.py PROGRAM [PAGE...]     PROGRAM is any one of the built programs, which must share a directory

Each page gets its own shell, directory, network namespace and PID namespace. Every port is therefore free, nothing
outside is reachable, and all processes are killed after the page's last command.

`_document.py` defines which lines are commands. If the page shows output below a command, the command must print those
lines, in order. Otherwise, it must exit with status 0. In addition, every link must resolve, and a code block that is
marked as a copy of a file must match that file.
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

from support.programs import DHT

from docs import document, links

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
PROGRAMS = pathlib.Path(DHT).resolve().parent
# A debug build of the scheduler needs several seconds to start a cluster on a busy machine.
SECONDS_MAX = 40
# How long to wait, after a command has exited, for expected output that a background program prints in response.
LATE_SECONDS_MAX = 10
# Matches a command that a sentence mentions in backticks.
MENTIONED = re.compile(r"`((?:balancer|dht|faas|loadgen|scheduler|waves) [a-z]+)( [^`]*)?`")
# The list of subcommands in the output of `--help`.
SUBCOMMANDS = re.compile(r"^Commands:\n((?: .*\n)+)", re.MULTILINE)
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
        self.process = subprocess.Popen(
            [*UNSHARE, "bash", f"/dev/fd/{reads}"],
            cwd=folder,
            env=environment(folder),
            pass_fds=[reads, self.background],
            stdin=subprocess.DEVNULL,
            stdout=prints,
            stderr=prints,
        )
        for descriptor in reads, prints, self.background:
            os.close(descriptor)
        self.run(document.Command(0, NETWORK))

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
            if missing and document.matches(missing[0], REPLICA_BANNER.sub("", line) or line):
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
        """Closes the command pipe. Bash then exits, which ends all processes that it started."""
        os.close(self.commands)
        try:
            self.process.wait(SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self) -> None:
        """Kills bash rather than `unshare`, so that `unshare` waits until all of bash's processes are gone."""
        subprocess.run(["pkill", "-KILL", "--parent", str(self.process.pid)], check=False)
        self.process.wait()


def environment(folder: pathlib.Path) -> dict[str, str]:
    """Returns our environment, with the programs in PATH and the Python client in PYTHONPATH."""
    path = [str(PROGRAMS), str(pathlib.Path(sys.executable).parent), os.environ["PATH"]]
    client = str(ROOT / "systems/faas/client/src")
    return {**os.environ, "PATH": ":".join(path), "HOME": str(folder), "PYTHONPATH": client, "TERM": "dumb"}


def populate(folder: pathlib.Path, files: dict[str, str]) -> None:
    """Fills the working directory with the files that the page shows, and with symlinks to the repository."""
    # Write the files before creating the symlinks. Otherwise a file could be written through a symlink into the
    # repository.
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
    """Returns the `--help` output of a command, or an empty string if the command does not exist."""
    words = [str(PROGRAMS / command.split()[0]), *command.split()[1:], "--help"]
    return subprocess.run(words, check=False, capture_output=True, text=True, timeout=SECONDS_MAX).stdout


def innermost_command(command: str, arguments: str) -> str:
    """Appends the arguments that are nested subcommands. For example, `dht cluster` becomes `dht cluster status`."""
    for word in arguments.split():
        listed = SUBCOMMANDS.search(manual(command))
        if listed and word in re.findall(r"^  (\S+)", listed[1], re.MULTILINE):
            command += f" {word}"
    return command


def mentions(text: str) -> Iterator[str]:
    """Checks the commands that sentences mention, without running them. Yields errors for unknown names or options."""
    for command, options in MENTIONED.findall(text):
        known = manual(command) + manual(innermost_command(command, options))
        missing = [each for each in re.findall(r" (--[a-z-]+)", options) if each not in known]
        if missing or not manual(command):
            yield f"`{command}{options}`: there is no {' '.join(missing) or command}"


def stale_copies(text: str) -> Iterator[str]:
    """Yields an error for each code block that is marked as a copy of a file but differs from that file.

    Tests compile those files, so a copy that matches its file is known to compile.
    """
    for file, shown in document.COPY.findall(text):
        if not (ROOT / file).is_file() or (ROOT / file).read_text() != shown:
            yield f"its copy of {file} differs from that file: paste the file in again"


def run(path: pathlib.Path) -> list[str]:
    """Checks a page and returns its failures."""
    name, began = path.relative_to(ROOT), time.monotonic()
    text = path.read_text()
    page = document.read(text)
    wrong = [f"{name}: {why}" for why in (*mentions(text), *stale_copies(text), *links.broken(path))]
    with tempfile.TemporaryDirectory(prefix="ringwise-page-", ignore_cleanup_errors=True) as place:
        folder = pathlib.Path(place)
        folder.chmod(0o755)  # faas functions and scheduler jobs run as other users, who need access.
        populate(folder, page.files)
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
