"""A slot: a process that runs one task at a time. User code can change anything in it."""

from __future__ import annotations

import asyncio
import builtins
import contextlib
import math
import os
import pickle
import resource
import signal
import socket
import sys
import time
import types
from contextvars import copy_context
from typing import Any, Callable, NamedTuple, NoReturn

from . import account, data, initializer, inputs, limits, project, records
from .application import Application
from .discarded_files import DiscardedFiles
from .exception_classes import classes_prefix
from .libraries import Main
from .live_output import HEAD, OutputFile
from .nested import RELAY
from .output import Output, traceback_of
from .pickling import (
    PROTOCOL,
    Unloadable,
    dumps,
    install_hint,
    load_arguments,
    load_function,
    loads,
    message_of,
    pickled_error,
)
from .processes import PR_SET_NO_NEW_PRIVS, PR_SET_PDEATHSIG, become, drop_capabilities, show_name
from .project import PROJECT, Manifest
from .records import ARGUMENTS, COMPLETED, FAILED, FUNCTION, OUTPUT, RAISED, RESULT, Ended, Task
from .resources import descriptors, temporary_directory
from .restrictions import call, confine, isolate, landlock_version
from .set_up import SetUp
from .state import FORKS, UMASK, State
from .variables import VARIABLES, Offer

CONN = 500  # The connection to the worker. output.py reserves the neighbouring descriptors.
LOG = 504  # Start-up errors go to the worker's log through this descriptor, because stderr captures task output.
LOST = 113  # The exit status of a slot whose connection to the worker was closed by user code.
MAPPED_TIMES = 8  # The address space limit is this multiple of the memory limit. numpy maps far more than it uses.
CPU_SLACK_SECONDS = 0.25  # The CPU limit is renewed only after tasks have used this much CPU time.
LATER = types.CoroutineType, types.GeneratorType, types.AsyncGeneratorType


def called(function: Callable[..., Any], args: Any, kwargs: Any) -> Any:
    """Calls the function. The slot runs this code with a fresh dict of globals for each task.

    The task's function may be `exec` or `eval`, which use their caller's globals. The fresh dict keeps them away from
    the slot's own globals.
    """
    return function(*args, **kwargs)


def interrupt(*_: Any) -> None:
    """Raises KeyboardInterrupt, as Python's default SIGINT handler does.

    If the default handler is installed, `asyncio.run` spends a third of its time replacing and restoring it. Installing
    this handler instead avoids that cost.
    """
    raise KeyboardInterrupt


async def items_of(values: Any) -> list[Any]:
    return [value async for value in values]


def awaited(value: Any, run: Callable[[Any], Any]) -> Any:
    if isinstance(value, types.CoroutineType):
        return run(value)
    return list(value) if isinstance(value, types.GeneratorType) else run(items_of(value))


def failure(kind: int, message: str, ran_ns: int = 0, error: type[Exception] = RuntimeError, mark: str = "") -> Ended:
    """Returns a failure that the function has not raised. The client's pool_errors.py chooses a type by `mark`."""
    exception = error(message)
    if mark:
        vars(exception).update(_ringwise_failure=mark)
    return Ended(FAILED, kind, message, pickle.dumps(exception, PROTOCOL), ran_ns)


class Loaded(NamedTuple):
    """A function, with the state of `PROJECT` and `VARIABLES` in which its tasks begin."""

    function: Callable[..., Any]
    pickler: Any
    main: Main
    manifest: Manifest
    copied: dict[str, str]
    offers: list[Offer]
    known_offers: dict[bytes, Offer]


class Slot:
    def __init__(
        self, config: dict[str, Any], restrictions: set[str], open_places: list[str], place: str, user: int
    ) -> None:
        self.config, self.restrictions, self.open_places = config, restrictions, open_places
        self.place, self.user = place, user
        self.functions: dict[bytes, Loaded] = {}
        # The worker sends a function's code only once, so the code is kept until it has been loaded.
        self.unloaded: dict[bytes, memoryview] = {}
        self.is_child = self.retires = False
        self.env = b""
        self.application: Application | None = None
        self.preloaded = config["preloaded"]
        self.main = sys.modules["__main__"]
        self.data = os.path.join(config["directory"], "data")
        self.discarded = DiscardedFiles(place)

    def serve(self, launch: int, secret: bytes, printed: OutputFile) -> None:
        show_name(f"slot {launch}")
        self.output = Output(self.config["output"], printed)
        self.open()
        self.enter_sandbox()
        os.register_at_fork(after_in_child=self.after_fork)
        if "interrupt" not in self.preloaded:
            signal.signal(signal.SIGINT, interrupt)
        self.state, self.writer = State(self.place, self.output), data.Writer(self.place, self.config["result"])
        self.set_up = SetUp(self.state)
        os.close(LOG)
        RELAY.hello, RELAY.pid = records.hello(launch, secret), os.getpid()
        self.conn.sendall(RELAY.hello)
        received = records.received(self.conn)
        for record in received:
            try:
                self.run(records.task_of(record, received))
            except OSError:
                os._exit(LOST)
            if self.retires:
                break
        self.exit()

    def exit(self) -> NoReturn:
        self.writer.wait()
        try:
            if self.application:
                self.conn.close()  # The worker now limits the time that the process has left.
                self.application.exit()
        finally:
            os._exit(0)

    def open(self) -> None:
        conn = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        conn.connect(self.config["socket"])
        os.dup2(conn.fileno(), CONN, inheritable=False)
        conn.detach()
        for end in descriptors() - self.config["descriptors"]:
            os.close(end)
        os.closerange(502, LOG)
        os.closerange(LOG + 1, 1024)
        self.conn = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM, fileno=CONN)

    def enter_sandbox(self) -> None:
        os.chdir(self.preloaded.get("directory", self.place))
        os.umask(self.preloaded.get("umask", UMASK))
        for name, which, times in (
            ("memory", resource.RLIMIT_DATA, 1),
            ("memory", resource.RLIMIT_AS, MAPPED_TIMES),
            ("file_size", resource.RLIMIT_FSIZE, 1),
            ("cpu", resource.RLIMIT_CPU, 1),
            ("processes", resource.RLIMIT_NPROC, 1),
        ):
            bound = math.ceil(self.config[name] * times)
            if bound and name.replace("_", "-") in self.restrictions:
                most = resource.getrlimit(which)[1]
                bound = bound if most == resource.RLIM_INFINITY else min(bound, most)
                # Leave the hard CPU limit unchanged, so that the soft limit can be raised again for each task.
                resource.setrlimit(which, (bound, most if name == "cpu" else bound))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if "own-user" in self.restrictions:
            become(self.user, bool(self.open_places))
        else:
            drop_capabilities()
        call("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        directories = {"HOME": self.place, "TMPDIR": temporary_directory(self.place)}
        if self.open_places and (landlock_version() or not self.config["unrestricted"]):
            confine([*self.open_places, *directories.values(), self.data])
        elif landlock_version():
            isolate(self.config["token"])
        # The kernel clears the parent-death signal when the user changes, so set it again.
        call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
        os.environ.update((name, path) for name, path in directories.items() if name not in self.preloaded)
        account.introduce(self.config["name"], self.place)
        self.cpu = self.config["cpu"] if "cpu" in self.restrictions else 0
        self.cpu_until = self.cpu_check_at = 0.0
        self.cores = os.cpu_count() or 1

    def after_fork(self) -> None:
        self.is_child = True
        try:
            os.close(CONN)
        except OSError:
            pass

    def run(self, task: Task) -> None:
        if not self.output.file.recalls.start_next():
            return
        if task.flags & records.FORGET_OTHERS:
            self.functions.clear()
            self.unloaded.clear()
        if self.cpu:
            self.renew_cpu_limit()
        if task.env != self.env:  # The worker sends a process only tasks that have the same variables.
            self.env = task.env
            with self.set_up.owned_by(self.state):
                self.state.environment.add(task.env)
            if initializer.split(task.code)[0]:
                self.application = Application(self.state, self.config["umask"])
        self.output.file.begin(task.id)
        RELAY.task = task
        try:
            ended = (self.application.context if self.application else copy_context()).run(self.call, task)
        except MemoryError as error:
            ended = self.raised(error, None, 0)
        if self.is_child:
            os._exit(0)
        printed, written = b"", ended.data
        if PROJECT.problem:
            ended = self.refused()
        elif ended.outcome == FAILED and any(PROJECT.copied.values()):
            self.retires = True  # A new process notices if the project has been deployed in the meantime.
        PROJECT.has_served = True
        PROJECT.check_sent_modules()
        if PROJECT.differing or PROJECT.doubled:
            os.write(self.output.file.fd, PROJECT.take_warning())
        if VARIABLES.active:
            VARIABLES.end_task()
        if PROJECT.hidden and not self.application:
            self.retires |= not PROJECT.reveal()
        if self.application:
            self.application.end_task()
        else:
            self.state.libraries.restore()
        if (problem := self.discarded.take_problem(self.state.resources)) and ended.outcome == COMPLETED:
            ended = failure(RESULT, problem)
        size = self.output.flush()
        if size:
            # `take` omits the middle of a long output, so first send the output to any reader that follows it live.
            if size > HEAD and self.output.file.is_followed(task.id):
                records.send_output(self.conn, task, *self.output.file.read(0))
            printed = self.output.take()
            if size > self.output.most:
                option = f"--slot-output-kib {self.output.most >> 10}"
                ended = failure(OUTPUT, f"the function printed more than {self.output.most} bytes ({option})")
        if len(ended.value) > self.config["result"]:
            message = f"the result has {len(ended.value)} bytes; {self.config['result']} are allowed, which is fixed"
            ended = failure(RESULT, message, error=ValueError)
        if written and not ended.data:
            self.writer.remove(written)
        RELAY.end_task()
        self.retires |= not self.state.is_alone() or RELAY.is_used
        records.send_report(self.conn, task, ended, self.retires, printed)
        if not self.retires:
            # Clean up while the worker reads the report.
            try:
                self.writer.forget_taken()
                if not self.application:
                    self.state.restore(self.writer.untaken)
            except BaseException:
                # The slot cannot be reused. The worker does not count this kill as a failure of the tasks that are
                # queued for the slot.
                os.kill(os.getpid(), signal.SIGKILL)

    def call(self, task: Task) -> Ended:
        self.state.environment.set_task(records.id_text(task.id), task.attempt)
        if self.state.setters and not self.application:
            for put in list(self.state.setters.values()):
                put()
        try:
            known = self.functions.get(task.function)
            if known is None:
                pickled, code = initializer.split(self.unloaded.setdefault(task.function, task.code))
                manifest, code = project.split(code)
                VARIABLES.known = {}
                PROJECT.begin(manifest, self.application.copied if self.application else {})
                if pickled and not RELAY.initializer and (failed := self.initialize(pickled)):
                    return failed
                function, pickler = load_function(code)
                state = manifest, PROJECT.copied, VARIABLES.active[:], VARIABLES.known
                known = self.functions[task.function] = Loaded(function, pickler, Main(function), *state)
                del self.unloaded[task.function]
            else:
                PROJECT.begin(known.manifest, known.copied)
                VARIABLES.known = known.known_offers
                for offer in known.offers:
                    VARIABLES.apply(offer)
        except Unloadable as error:
            message = f"the function cannot be loaded by Python {sys.version.split()[0]}: {error}"
            return failure(FUNCTION, self.with_limit(message, error), mark="broken")
        function, pickler, main = known[:3]
        try:
            if task.data or task.inputs:
                args, kwargs = load_arguments(task.payload, lambda _: inputs.Reader(task, self.data).load())
            else:
                args, kwargs = load_arguments(task.payload, loads)
        except Unloadable as error:
            return failure(ARGUMENTS, self.with_limit(f"the arguments cannot be loaded: {error}", error), mark="broken")
        if PROJECT.problem:  # An import has caught the exception.
            return failure(FUNCTION, PROJECT.problem)
        names = {"__name__": "__main__", "__builtins__": builtins}
        sys.modules["__main__"] = main
        begun = time.perf_counter_ns()
        try:
            try:
                value = types.FunctionType(called.__code__, names)(function, args, kwargs)
                if type(value) in LATER:
                    value = awaited(value, self.application.run if self.application else asyncio.run)
                RELAY.finish_calls()
            finally:
                ran = time.perf_counter_ns() - begun
                sys.modules["__main__"] = self.main
                PROJECT.has_returned = True
        except BaseException as error:
            if self.is_child:
                os._exit(1)
            return self.raised(error, pickler, ran)
        if self.is_child:
            os._exit(0)
        try:
            reads_data = task.flags & (records.HAS_DATA | records.READS_DATA)
            if not reads_data or sys.getsizeof(value) < data.PIECE_MIN:
                result = dumps(value, pickler)
                if not reads_data or len(result) < data.PIECE_MIN:
                    return Ended(COMPLETED, 0, "", result, ran)
            result, hashes = self.writer.dumps(value, pickler)
            return Ended(COMPLETED, 0, "", result, ran, b"", hashes)
        except BaseException as error:
            self.retires = isinstance(error, MemoryError)
            message = f"the result, of type {type(value).__name__}, cannot be pickled: {message_of(error)}"
            return failure(RESULT, self.with_limit(message, error), ran, mark="unpicklable")

    def initialize(self, pickled: bytes) -> Ended | None:
        """Runs the client's initializer. If it fails, returns the task's outcome and retires the slot."""
        application = self.application = self.application or Application(self.state, self.config["umask"])
        try:
            with self.set_up.owned_by(self.state):
                PROJECT.is_initializing = True  # A copy would not set up the modules that tasks import.
                function, args = loads(pickled)
                PROJECT.is_initializing = False
                application.globals.run(function, args, application.run)
            VARIABLES.end_initializer()
            self.discarded.take_problem(self.state.resources)  # The process keeps the initializer's files.
        except BaseException as error:
            self.retires = True
            broken = initializer.broken(self.with_limit(message_of(error), error))
            return Ended(FAILED, RAISED, message_of(broken), pickled_error(broken), 0, traceback_of(error))
        # The initializer's own tasks must not inherit it, or each of them would submit another one.
        RELAY.initializer = pickled
        application.copied = PROJECT.copied
        PROJECT.manifest.missing.clear()  # The initializer may have brought modules, or extended `sys.path`.
        return None

    def refused(self) -> Ended:
        """Fails a task whose project does not match, or exits if the task may succeed in a new process."""
        if PROJECT.needs_new_process and PROJECT.has_served:
            self.output.file.recalls.give_back()
            self.exit()
        self.retires = True  # The project may be partly imported.
        return failure(FUNCTION, f"{PROJECT.problem}: {project.ADVICE}")

    def raised(self, error: BaseException, pickler: Any, ran: int) -> Ended:
        self.retires |= isinstance(error, MemoryError)
        message, traceback, classes = message_of(error), traceback_of(error), classes_prefix(error)
        limit = self.exceeded_limit(error)
        if limit:
            message = f"{message} ({limit})"
        if hint := limit or install_hint(error):
            traceback += f"({hint})\n".encode()
            with contextlib.suppress(Exception):  # A user-defined exception class may raise here.
                error = limits.annotated(error, hint)
        return Ended(FAILED, RAISED, message, classes + pickled_error(error, pickler), ran, traceback)

    def exceeded_limit(self, error: BaseException) -> str:
        try:
            return limits.exceeded(error, self.config, self.restrictions, not self.state.noted.isdisjoint(FORKS))
        except Exception:  # Reading the error's attributes may run user code, which may raise.
            return ""

    def with_limit(self, message: str, error: BaseException) -> str:
        limit = self.exceeded_limit(error)
        return f"{message} ({limit})" if limit else message

    def renew_cpu_limit(self) -> None:
        now = time.monotonic()
        if now < self.cpu_check_at:
            # Too little time has passed to use up `CPU_SLACK_SECONDS`, even if tasks ran on all cores.
            return
        used = time.process_time()
        if used + self.cpu > self.cpu_until:
            self.cpu_until = used + self.cpu + CPU_SLACK_SECONDS
            most = resource.getrlimit(resource.RLIMIT_CPU)[1]
            resource.setrlimit(resource.RLIMIT_CPU, (int(self.cpu_until) + 1, most))
        self.cpu_check_at = now + (self.cpu_until - used - self.cpu) / self.cores
