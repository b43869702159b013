"""The zygote: it imports what the operator named and then forks a process for each slot, so that a slot begins warm.

It reads a line of JSON, then others:
< start LAUNCH SECRET   < kill LAUNCH
> ready {json}   > ended LAUNCH exit|signal N   > gone LAUNCH   > unstarted LAUNCH WORDS
"""

from __future__ import annotations

import builtins
import gc
import json
import os
import select
import signal
import sys
import types
from typing import Any

from . import pickling, processes
from .pickling import words_of
from .processes import CLONE_NEWPID, PR_SET_CHILD_SUBREAPER, PR_SET_PDEATHSIG, end_group, status_words
from .restrictions import call
from .sandbox import Sandbox
from .slot import LOG, Slot
from .state import empty

LINE_MAX = 4000  # One whole write to a pipe.
HEARD, SAID = 502, 503  # Our standard input and output; preloaded modules get others.
READ = 64 * 1024


class Zygote:
    def __init__(self, config: dict[str, Any], sandbox: Sandbox) -> None:
        self.config, self.sandbox, self.jails = config, sandbox, sandbox.jails
        self.launches: dict[int, int] = {}  # process -> launch
        self.pids: dict[int, int] = {}  # launch -> process

    def serve(self) -> None:
        wake, waker = os.pipe()
        for end in (wake, waker):
            os.set_blocking(end, False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        poll = select.poll()
        poll.register(HEARD, select.POLLIN)
        poll.register(wake, select.POLLIN)
        held = b""
        while True:
            for end, _ in poll.poll():
                if end == wake:
                    while read_some(wake):
                        pass
                    continue
                more = os.read(HEARD, READ)
                if not more:
                    self.end()
                *lines, held = (held + more).split(b"\n")
                for line in lines:
                    self.obey(line.split())
            self.reap()

    def obey(self, line: list[bytes]) -> None:
        launch = int(line[1])
        if line[0] == b"kill":
            if launch in self.pids:
                end_group(self.pids[launch])
            return
        try:
            pid = self.fork(launch, bytes.fromhex(line[2].decode()))
        except (OSError, MemoryError) as error:
            return say(f"unstarted {launch} {words_of(error)}")
        self.pids[launch], self.launches[pid] = pid, launch

    def fork(self, launch: int, secret: bytes) -> int:
        place = os.path.join(self.config["directory"], str(launch))
        os.mkdir(place, 0o700)
        user = self.config["user_base"] + launch % 65536
        if "own-user" in self.jails:
            os.chown(place, user, user)
        is_alone = "own-processes" in self.jails
        if is_alone:
            call("unshare", CLONE_NEWPID)
        try:
            pid = os.fork()
        finally:
            if is_alone and os.getpid() == self.config["pid"]:
                processes.back_to_own_pids()
        if pid:
            return pid
        try:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.setsid()
            call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
            if is_alone:
                processes.show_name(f"first of slot {launch}")
                processes.be_first(lambda status: say(f"ended {launch} {status_words(status)}"))
            Slot(self.config, self.jails, self.sandbox.open_places, place, user).live(launch, secret)
        except BaseException as error:
            os.write(LOG, f"slot {launch}: {words_of(error)}\n".encode(errors="replace"))
        finally:
            os._exit(1)

    def reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            launch = self.launches.pop(pid, None)
            if launch is None:
                continue
            del self.pids[launch]
            if "own-processes" not in self.jails:
                end_group(pid)
                processes.end_strays(self.launches)
                say(f"ended {launch} {status_words(status)}")
            empty(os.path.join(self.config["directory"], str(launch)), is_whole=True)
            say(f"gone {launch}")

    def end(self) -> None:
        for pid in self.launches:
            end_group(pid)
        os._exit(0)


def read_some(end: int) -> bytes:
    try:
        return os.read(end, 4096)
    except BlockingIOError:
        return b""


def say(line: str) -> None:
    os.write(SAID, line.replace("\n", " ").encode(errors="replace")[:LINE_MAX] + b"\n")


def first_line() -> dict[str, Any]:
    line = b""
    while not line.endswith(b"\n"):
        byte = os.read(HEARD, 1)
        if not byte:
            os._exit(0)
        line += byte
    config: dict[str, Any] = json.loads(line)
    config["pid"] = os.getpid()
    if not config["user_base"]:
        # Of this worker alone, so that no two slots of a machine share a user.
        config["user_base"] = 1000000000 + os.getpid() % 16384 * 65536
    return config


def prepare(config: dict[str, Any]) -> str | None:
    sys.path[:] = config["pythonpath"] + [place for place in sys.path if place]
    main = types.ModuleType("__main__")
    main.__dict__["__builtins__"] = builtins
    sys.modules["__main__"] = main
    pickling.prepare()
    for name in config["preload"]:
        try:
            __import__(name)
        except BaseException as error:
            return f"--preload {name}: {words_of(error)}"
    return None


def main() -> None:
    nothing = os.open("/dev/null", os.O_RDWR)
    for std, ours, instead in ((0, HEARD, nothing), (1, SAID, 2)):
        os.dup2(std, ours, inheritable=False)
        os.dup2(instead, std)
    os.dup2(2, LOG, inheritable=False)
    config = first_line()
    processes.show_name("zygote")
    sandbox = Sandbox(config)
    why = prepare(config)
    if not why:
        call("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        why = sandbox.set_up()
    if why:
        say("failed " + why)
        os._exit(3)
    gc.collect()
    gc.freeze()
    facts = {
        "python": sys.version.split()[0],
        "dill": getattr(pickling.dill, "__version__", ""),
        "cloudpickle": getattr(pickling.cloudpickle, "__version__", ""),
        "jails": sorted(sandbox.jails),
        "remarks": "; ".join(sandbox.remarks),
    }
    say("ready " + json.dumps(facts))
    Zygote(config, sandbox).serve()
