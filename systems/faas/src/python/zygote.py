"""The zygote: it imports the preloaded modules and then forks a process for each slot, so that slots start quickly.

The zygote first reads one line of JSON settings from the worker. After that, each line is a command. LAUNCH is the
number that identifies a slot's process:
    start LAUNCH SECRET
    kill LAUNCH
    output LAUNCH TASK POSITION
    recall LAUNCH KEPT LAST     (see recalls.py)
    import MODULE
    log JSON                    (a task that has ended with its process, which the application's next slot logs)

The zygote writes these events to the worker, one per line:
    ready JSON
    failed MESSAGE
    ended LAUNCH exit|signal NUMBER
    gone LAUNCH
    unstarted LAUNCH MESSAGE
    recalled LAUNCH STARTED
    refused LAUNCH                         (the other answer to `recall`)
    started LAUNCH STARTED                 (the last task that an ended slot has started)
    output LAUNCH TASK POSITION BASE64     (an answer ends with a line whose BASE64 is empty)
    printed LAUNCH TASK POSITION BASE64    (the output for the result of a task whose slot has ended)
"""

from __future__ import annotations

import base64
import builtins
import contextlib
import gc
import json
import os
import resource
import select
import signal
import sys
import threading
import traceback
import types
from typing import Any

from . import account, app_loader, app_log, pickling, processes, termination
from .app_slot import AppSlot
from .live_output import OutputFile
from .nested import RELAY
from .pickling import message_of
from .processes import CLONE_NEWPID, PR_SET_PDEATHSIG, describe_status, end_group
from .project import PROJECT
from .resources import descriptors, is_connection, temporary_directory
from .restrictions import call
from .sandbox import Sandbox
from .slot import LOG, Slot
from .state import empty, umask

LINE_MAX = 4000  # Event lines are cut to this length, so that writing a line to the pipe is atomic.
# The original stdin and stdout are moved to these descriptors, so that preloaded modules do not use them.
COMMANDS, EVENTS = 502, 503
READ = 64 * 1024
APP_EXIT_SECONDS_MAX = 10  # How long the receivers of an application's `worker_shutdown` may run.
OUTPUT_PER_LINE = 2880  # The bytes of output per event line. In base64, they still fit into `LINE_MAX`.
UNSAFE_TO_FORK = (
    "a module of --preload has started a thread, which slots do not inherit, or opened a connection, which all slots "
    "share: remove it from --preload, so that each slot imports it"
)


class Zygote:
    def __init__(self, config: dict[str, Any], sandbox: Sandbox, app: Any = None) -> None:
        self.app = app  # The `ringwise.App` of `--app`.
        self.config, self.sandbox, self.restrictions = config, sandbox, sandbox.restrictions
        self.launches: dict[int, int] = {}  # process -> launch
        self.pids: dict[int, int] = {}  # launch -> process
        self.outputs: dict[int, OutputFile] = {}
        self.unlogged: list[list[Any]] = []  # A handler could block the zygote, or start a thread in it.
        # Raise the limit on open files, because the zygote keeps one file open for each slot.
        self.files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (self.files_max[1], self.files_max[1]))

    def serve(self) -> None:
        wake, waker = os.pipe()
        for end in (wake, waker):
            os.set_blocking(end, False)
        self.child_handler = signal.signal(signal.SIGCHLD, lambda *_: None) or signal.SIG_DFL
        self.termination_handler = termination.protect_zygote()
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        poll = select.poll()
        poll.register(COMMANDS, select.POLLIN)
        poll.register(wake, select.POLLIN)
        held = b""
        while True:
            for end, _ in poll.poll():
                if end == wake:
                    while read_some(wake):
                        pass
                    continue
                more = os.read(COMMANDS, READ)
                if not more:
                    self.end()
                *lines, held = (held + more).split(b"\n")
                for line in lines:
                    if line.startswith(b"log "):
                        self.unlogged.append(json.loads(line.partition(b" ")[2]))
                    else:
                        self.run_command(line.split())
            self.reap()

    def run_command(self, line: list[bytes]) -> None:
        if line[0] == b"import":
            with contextlib.suppress(Exception):  # If the import fails, a task that needs the module will report it.
                __import__(line[1].decode())
            return gc.freeze()
        launch = int(line[1])
        if line[0] == b"output":
            return self.send_output(launch, line[2].decode(), int(line[3]))
        if line[0] == b"recall":
            if launch in self.outputs:
                started = self.outputs[launch].recalls.recall(int(line[2]), int(line[3]))
                send_event(f"refused {launch}" if started is None else f"recalled {launch} {started}")
            return
        if line[0] == b"kill":
            if launch in self.pids:
                end_group(self.pids[launch])
            return
        try:
            self.outputs[launch] = OutputFile()
            pid = self.fork(launch, bytes.fromhex(line[2].decode()))
        except (OSError, MemoryError) as error:
            if launch in self.outputs:
                self.outputs.pop(launch).close()
            return send_event(f"unstarted {launch} {message_of(error)}")
        self.pids[launch], self.launches[pid] = pid, launch

    def send_output(self, launch: int, task: str, position: int) -> None:
        if launch not in self.outputs:
            return
        send_bytes(f"output {launch} {task}", *self.outputs[launch].follow(bytes.fromhex(task), position))

    def send_last_output(self, launch: int) -> None:
        """Sends the output of the task that was running when its slot ended."""
        file = self.outputs.pop(launch)
        if printed := file.shortened():
            send_bytes(f"output {launch} {file.task().hex()}", *file.read(0))
            send_bytes(f"printed {launch} {file.task().hex()}", 0, printed)
        file.close()

    def directories(self, launch: int) -> tuple[str, str]:
        """Returns a slot's working directory and its TMPDIR."""
        place = os.path.join(self.config["directory"], str(launch))
        return place, temporary_directory(place)

    def fork(self, launch: int, secret: bytes) -> int:
        place, _ = directories = self.directories(launch)
        user = self.config["user_base"] + launch % 65536
        for directory in directories:
            os.mkdir(directory, 0o700)
            if "own-user" in self.restrictions:
                os.chown(directory, user, user)
        is_alone = "own-processes" in self.restrictions
        if is_alone:
            call("unshare", CLONE_NEWPID)
        try:
            pid = os.fork()
        finally:
            if is_alone and os.getpid() == self.config["pid"]:
                processes.back_to_own_pids()
        if pid:
            self.unlogged.clear()
            return pid
        try:
            printed = self.outputs.pop(launch)
            for other in self.outputs.values():
                other.close()
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, self.files_max)
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.setsid()
            call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
            if is_alone:
                processes.show_name(f"first of slot {launch}")
                processes.run_as_init(lambda status: send_event(f"ended {launch} {describe_status(status)}"))
            signal.signal(signal.SIGCHLD, self.child_handler)
            termination.protect_slot(self.termination_handler)
            if self.app:
                os.closerange(COMMANDS, EVENTS + 1)
                AppSlot(self.config, self.app, printed, place).serve(launch, secret, printed.recalls, self.unlogged)
            Slot(self.config, self.restrictions, self.sandbox.open_places, place, user).serve(launch, secret, printed)
        except BaseException as error:
            os.write(LOG, f"slot {launch}: {message_of(error)}\n".encode(errors="replace"))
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
            if "own-processes" not in self.restrictions:
                end_group(pid)
                if not self.app:  # An application may have started processes during its import.
                    processes.end_strays(self.launches)
                send_event(f"ended {launch} {describe_status(status)}")
            send_event(f"started {launch} {self.outputs[launch].recalls.started()}")
            self.send_last_output(launch)
            for directory in self.directories(launch):
                empty(directory, is_whole=True)
            send_event(f"gone {launch}")

    def end(self) -> None:
        for pid in self.launches:
            end_group(pid)
        if self.app:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(APP_EXIT_SECONDS_MAX)
            app_loader.notify(self.app, "end")
            app_log.flush()
        os._exit(0)


def read_some(end: int) -> bytes:
    try:
        return os.read(end, 4096)
    except BlockingIOError:
        return b""


def send_event(line: str) -> None:
    os.write(EVENTS, line.replace("\n", " ").encode(errors="replace")[:LINE_MAX] + b"\n")


def send_bytes(event: str, position: int, output: bytes) -> None:
    for at in (*range(0, len(output), OUTPUT_PER_LINE), len(output)):
        send_event(f"{event} {position + at} {base64.b64encode(output[at : at + OUTPUT_PER_LINE]).decode()}")


def reset_interpreter(pythonpath: list[str]) -> None:
    sys.path[:] = pythonpath + [place for place in sys.path if place]
    main = types.ModuleType("__main__")
    main.__dict__["__builtins__"] = builtins
    sys.modules["__main__"] = main


def prepare(config: dict[str, Any]) -> str | None:
    reset_interpreter(config["pythonpath"])
    pickling.prepare()
    RELAY.install(config)
    PROJECT.install()
    before = inheritable()
    for name in config["preload"]:
        try:
            __import__(name)
        except BaseException as error:
            return f"--preload {name}: {message_of(error)}"
    PROJECT.is_preloading, config["umask"] = False, umask()
    config["preloaded"] = {name: value for name, value in inheritable().items() if value != before[name]}
    config["descriptors"] = config["preloaded"].pop("descriptors", set()) - before["descriptors"]
    if threading.active_count() > 1 or any(map(is_connection, config["descriptors"])):
        print(UNSAFE_TO_FORK, file=sys.stderr)
    return None


def inheritable() -> dict[str, Any]:
    """Returns the settings that a slot replaces with its own, unless a preloaded module has changed them."""
    settings = {"directory": os.getcwd(), "umask": umask(), "interrupt": signal.getsignal(signal.SIGINT)}
    return {**settings, "descriptors": descriptors(), **{name: os.environ.get(name) for name in ("HOME", "TMPDIR")}}


def serve_app(config: dict[str, Any]) -> None:
    """Runs the zygote of `faas worker --app`. With the setting `describe`, only lists the application's tasks."""
    reset_interpreter([os.getcwd(), *config["pythonpath"]])
    try:
        app, settings = app_loader.load(config["app"], config.get("log_level"))
        periodic = app_loader.periodic_tasks(app)
    except BaseException as error:
        traceback.print_exc()
        send_event("failed " + message_of(error))
        os._exit(3)
    if config.get("describe"):
        with open(EVENTS, "w") as events:
            print(json.dumps({"name": app.name, "tasks": list(app.tasks), **periodic, **settings}), file=events)
        os._exit(0)
    gc.collect()
    gc.freeze()
    remarks = f"all, because the worker serves the application {app.name}"
    send_event("ready " + json.dumps({"python": sys.version.split()[0], "remarks": remarks}))
    Zygote(config, Sandbox(config), app).serve()


def main(config: dict[str, Any]) -> None:
    nothing = os.open("/dev/null", os.O_RDWR)
    for std, ours, instead in ((0, COMMANDS, nothing), (1, EVENTS, 2)):
        os.dup2(std, ours, inheritable=False)
        os.dup2(instead, std)
    os.dup2(2, LOG, inheritable=False)
    config["pid"] = os.getpid()
    processes.show_name("zygote")
    if config.get("app"):
        return serve_app(config)
    if not config["user_base"]:
        # Derive the range of user IDs from the PID, so that no two slots on a machine share a user.
        config["user_base"] = 1000000000 + os.getpid() % 16384 * 65536
    sandbox = Sandbox(config)
    why = prepare(config)
    if not why:
        why = sandbox.set_up()
    if why:
        send_event("failed " + why)
        os._exit(3)
    # Look the name up in a child, because the lookup may leave a connection open.
    config["name"] = account.NAME if "own-user" in sandbox.restrictions else processes.run_in_child(account.own_name)
    gc.collect()
    gc.freeze()
    facts = {
        "python": sys.version.split()[0],
        "dill": getattr(pickling.dill, "__version__", ""),
        "cloudpickle": getattr(pickling.cloudpickle, "__version__", ""),
        "jails": sorted(sandbox.restrictions),
        "remarks": "; ".join(sandbox.remarks),
    }
    send_event("ready " + json.dumps(facts))
    Zygote(config, sandbox).serve()
