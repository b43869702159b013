"""The Python side of a worker by itself: what user code may do to its process, and what becomes of others."""

import contextlib
import glob
import importlib.util
import os
import pathlib
import pickle
import socket
import subprocess
import sys
import tempfile
import time

import cloudpickle
import dill
import pytest

from faas.pickling import by_value, code
from faas.pythons import installed
from faas.slot import FOLDER, MIB, Died, Zygote
from support.process_tree import alive, cpu_ticks, descendants
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until, until_steady

RAISED, FUNCTION, ARGUMENTS, RESULT, OUTPUT = 1, 2, 3, 4, 8
READS_DATA = 8
ADD = code(lambda a, b: a + b)


@by_value
def square(n):
    return n * n


def failed(report, kind, *words):
    assert (report.outcome, report.kind) == (1, kind), (report.outcome, report.kind, report.words)
    for each in words:
        assert each in report.words, (each, report.words)
    error = pickle.loads(report.result)
    assert isinstance(error, BaseException), error
    return error


def test_values_come_back():
    with Zygote() as zygote:
        slot = zygote.slot()
        assert slot.run(ADD, 1, 2).value() == 3
        assert slot.run(ADD, [1], b=[2]).value() == [1, 2]
        assert slot.run(dill.dumps(len), "abc").value() == 3
        assert dill.loads(slot.run(code(lambda n: lambda m: n + m), 1).result)(2) == 3
        big = os.urandom(20 * MIB)
        assert slot.run(code(lambda data: data[::-1]), big).value() == big[::-1]


def test_many_tasks_may_wait_in_a_slot():
    with Zygote() as zygote:
        slot = zygote.slot()
        sent = [slot.send(ADD, pickle.dumps(((n, 1), {}))) for n in range(100)]
        reports = [slot.report() for _ in sent]
        assert [each.task for each in reports] == sent
        assert [each.value() for each in reports] == [n + 1 for n in range(100)]


def test_a_record_may_come_in_pieces():
    with Zygote() as zygote:
        slot = zygote.slot()
        conn, pieces = slot.conn, bytearray()

        class Pieces:
            sendall = staticmethod(pieces.extend)

        slot.conn = Pieces
        slot.send(ADD, pickle.dumps(((b"x" * 200_000, b"y"), {})))
        slot.send(ADD, pickle.dumps(((1, 2), {})))
        slot.conn = conn
        for at in range(0, len(pieces), 30_000):
            conn.sendall(pieces[at : at + 30_000])
            time.sleep(0.002)
        assert len(slot.report().value()) == 200_001
        assert slot.report().value() == 3


def test_an_exception_comes_back_as_it_was_raised():
    def fail(kind):
        raise {"value": ValueError("no such colour", 7), "key": KeyError("k")}[kind]

    def own():
        class Own(Exception):
            pass

        raise Own("by value")

    def two_arguments():
        class Two(Exception):
            def __init__(self, a, b):
                super().__init__(a)

        raise Two(1, 2)

    with Zygote() as zygote:
        slot = zygote.slot()
        error = failed(slot.run(code(fail), "value"), RAISED, "ValueError", "no such colour")
        assert (type(error), error.args) == (ValueError, ("no such colour", 7))
        assert type(failed(slot.run(code(fail), "key"), RAISED)) is KeyError
        report = slot.run(code(own))
        assert report.words == "Own: by value" and type(dill.loads(report.result)).__name__ == "Own"
        assert str(failed(slot.run(code(two_arguments)), RAISED, "Two: 1")) == "1"
        report = slot.run(code(fail), "key")
        assert "in fail" in report.traceback and "ringwise_slot" not in report.traceback and report.printed == ""
        assert slot.is_well(ADD)


def test_exits_interrupts_and_recursion_are_failures_like_others():
    def leave():
        import sys

        sys.exit("enough")

    def interrupt():
        raise KeyboardInterrupt

    def recurse():
        def deeper():
            return deeper()

        return deeper()

    def hoard():
        return bytearray(1 << 40)

    def unspeakable():
        class Mute(Exception):
            def __str__(self):
                raise SystemExit

        raise Mute

    with Zygote() as zygote:
        slot = zygote.slot()
        assert type(failed(slot.run(code(leave)), RAISED, "SystemExit: enough")) is SystemExit
        assert type(failed(slot.run(code(interrupt)), RAISED)) is KeyboardInterrupt
        assert type(failed(slot.run(code(recurse)), RAISED, "RecursionError")) is RecursionError
        failed(slot.run(code(unspeakable)), RAISED, "Mute")
        assert slot.is_well(ADD)
        report = slot.run(code(hoard))
        assert type(failed(report, RAISED, "MemoryError")) is MemoryError and report.retires


def test_one_who_eats_memory_fails_and_others_do_not_notice():
    def eat():
        held = []
        while True:
            held.append(bytearray(10_000_000))

    with Zygote(memory=300 * MIB) as zygote:
        slot, other = zygote.slot(), zygote.slot()
        failed(slot.run(code(eat)), RAISED, "MemoryError")
        assert other.is_well(ADD)


def test_what_cannot_be_loaded_says_why():
    with Zygote() as zygote:
        slot = zygote.slot()
        failed(slot.run(b"not a pickle"), FUNCTION, "cannot be loaded by Python")
        failed(slot.run(b""), FUNCTION)
        failed(slot.run(pickle.dumps(7)), FUNCTION, "it is not a function but int")
        for _ in range(2):  # The second task comes without the code.
            failed(slot.run(b"\x80\x04cnowhere_at_all\nf\n."), FUNCTION, "nowhere_at_all", "--pythonpath")
        slot.send(ADD, b"\x80garbage")
        failed(slot.report(), ARGUMENTS)
        slot.send(ADD, pickle.dumps([1, 2, 3]))
        failed(slot.report(), ARGUMENTS, "pair")
        slot.send(ADD, pickle.dumps((1, 2)))
        failed(slot.report(), ARGUMENTS, "tuple and dict")
        assert slot.is_well(ADD)


def test_what_cannot_be_returned_says_why():
    def view():
        return memoryview(b"x")

    with Zygote(result=MIB) as zygote:
        slot = zygote.slot()
        failed(slot.run(code(view)), RESULT, "memoryview", "cannot be pickled")
        failed(slot.run(code(lambda: b"x" * 2 * MIB if (MIB := 1 << 20) else 0)), RESULT, "are allowed")
        assert slot.is_well(ADD)


def test_a_python_without_dill_says_so():
    with Zygote("/usr/bin/python3") as zygote:
        if zygote.facts["dill"]:
            raise AssertionError("this test needs a /usr/bin/python3 without dill")
        slot = zygote.slot()
        failed(slot.run(ADD), FUNCTION, "pip install dill")
        assert slot.run(pickle.dumps(len), "ab").value() == 2


def test_functions_of_a_module_need_its_path():
    with tempfile.TemporaryDirectory() as place:
        os.chmod(place, 0o755)
        pathlib.Path(place, "mine.py").write_text("import os\ndef twice(n): return 2 * n\n")
        by_reference = b"\x80\x04cmine\ntwice\n."
        with Zygote(pythonpath=[place]) as zygote:
            assert zygote.slot().run(by_reference, 21).value() == 42
        with Zygote() as zygote:
            failed(zygote.slot().run(by_reference, 21), FUNCTION, "mine")
        with Zygote(pythonpath=[place], preload=["mine"]) as zygote:
            assert zygote.slot().run(code(lambda: "mine" in __import__("sys").modules)).value() is True


def test_what_a_module_needs_for_its_imports_stays_with_it():
    lazy = """
import importlib.abc, importlib.util, sys
class Finder(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    def find_spec(self, name, *_):
        return importlib.util.spec_from_loader(name, self) if name == "lazy.moves" else None
    def exec_module(self, module):
        module.N = 7
__path__ = []
sys.meta_path.append(Finder())
"""

    def moves():
        from lazy.moves import N

        return N

    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        pathlib.Path(folder, "lazy.py").write_text(lazy)
        with Zygote(pythonpath=[folder]) as zygote:
            slot = zygote.slot()
            slot.run(code(lambda: __import__("lazy") and None)).value()
            assert [slot.run(code(moves)).value() for _ in range(2)] == [7, 7]


def test_ends_of_a_process_are_told():
    def leave(status):
        import os

        os._exit(status)

    def crash():
        import ctypes

        ctypes.string_at(0)

    def kill():
        import os

        os.kill(os.getpid(), 9)

    def abort():
        import os

        os.abort()

    with Zygote() as zygote:
        other = zygote.slot()
        for function, how in (
            (lambda: leave(3), "exit 3"),
            (crash, "signal 11"),
            (kill, "signal 9"),
            (abort, "signal 6"),
        ):
            slot = zygote.slot()
            try:
                slot.run(code(function))
                raise AssertionError("it answered")
            except Died:
                assert slot.end() == how, how
        assert other.is_well(ADD)


def test_one_who_closes_every_descriptor_is_told_by_its_end():
    def close():
        import os

        os.closerange(0, 4096)

    with Zygote() as zygote:
        slot = zygote.slot()
        try:
            slot.run(code(close))
            raise AssertionError("it answered")
        except Died:
            assert slot.end() == "exit 113"


def test_an_endless_function_ends_when_it_is_killed_with_all_it_started():
    def endless(path):
        import os
        import time

        pids = []
        for _ in range(3):
            pid = os.fork()
            if pid == 0:
                os.setsid()
                while True:
                    time.sleep(1)
            pids.append(pid)
        print("x", file=open(path, "w"), flush=True)
        while True:
            pass

    with Zygote() as zygote, tempfile.TemporaryDirectory() as place:
        os.chmod(place, 0o777)
        slot, other = zygote.slot(), zygote.slot()
        before = descendants(zygote.process.pid)
        path = os.path.join(place, "begun")
        slot.send(code(endless), pickle.dumps(((path,), {})))
        until(lambda: os.path.exists(path), "the function to begin")
        started = set(descendants(zygote.process.pid)) - set(before)
        assert len(started) == 3, started
        slot.kill()
        until(lambda: not alive(started), "all it started is gone")
        assert other.is_well(ADD)


def test_a_fork_bomb_is_bounded_and_ends_with_its_slot():
    def bomb():
        import os

        while True:
            os.fork()

    with Zygote() as zygote:
        slot, other = zygote.slot(), zygote.slot()
        before = descendants(zygote.process.pid)
        report = slot.run(code(bomb))
        failed(report, RAISED, "BlockingIOError", "--slot-processes 32")
        assert report.retires
        slot.end()
        assert set(descendants(zygote.process.pid)) < set(before)
        assert other.is_well(ADD)


def test_a_child_that_user_code_forked_says_nothing():
    def twice():
        import os

        os.fork()
        return os.getpid()

    with Zygote() as zygote:
        slot = zygote.slot()
        slot.send(code(twice), pickle.dumps(((), {})))
        slot.report().value()
        try:
            slot.report()
            raise AssertionError("there were two reports")
        except Died:
            slot.end()


def test_threads_and_processes_left_running_retire_the_slot():
    def thread():
        import threading
        import time

        threading.Thread(target=time.sleep, args=(100,), daemon=True).start()
        return 1

    def process():
        import subprocess

        subprocess.Popen(["sleep", "100"])
        return 2

    def clean():
        import concurrent.futures
        import subprocess

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(abs, range(10)))
        return subprocess.run(["echo", "hi"], stdout=subprocess.PIPE).stdout

    with Zygote() as zygote:
        for function, value, retires in ((thread, 1, 1), (process, 2, 1), (clean, b"hi\n", 0)):
            slot = zygote.slot()
            report = slot.run(code(function))
            assert (report.value(), report.retires) == (value, retires), function


def test_output_is_kept_to_its_end_and_never_in_the_way():
    def speak():
        import os
        import subprocess
        import sys

        print("one")
        sys.stdout.flush()
        os.write(2, b"two\n")
        subprocess.run(["echo", "three"])

    with Zygote() as zygote:
        slot = zygote.slot()
        assert slot.run(code(speak)).printed == "one\ntwo\nthree\n"
        assert slot.run(ADD, 1, 2).printed == ""
        printed = slot.run(code(lambda: print("a" * 50_000 + "\u00e9" * 25_000))).printed
        head, middle, tail = printed.split("\n", 2)
        assert (head, middle) == ("a" * 8192, "[... 83,618 bytes left out ...]") and set(tail) == {"\u00e9", "\n"}, middle
        assert slot.is_well(ADD)


def test_who_prints_without_end_fails():
    def endless():
        while True:
            print("x" * 1000)

    def stubborn():
        for _ in range(10_000):
            try:
                print("x" * 1000)
            except OSError:
                pass

    def below():
        import os

        while True:
            os.write(1, b"x" * 100_000)

    def beside():
        import subprocess

        subprocess.run(["yes"])

    with Zygote() as zygote:
        slot = zygote.slot()
        for function in (endless, stubborn, below, beside):
            failed(slot.run(code(function)), OUTPUT, "printed more than 1048576 bytes")
            assert slot.is_well(ADD)
        assert slot.run(code(lambda: print("hi"))).printed == "hi\n"


def test_the_next_task_finds_the_slot_as_the_first_did():
    def litter():
        import os
        import signal
        import sys

        os.makedirs("a/b")
        open("a/b/c", "w").write("x")
        os.symlink("/etc", "etc")
        os.chdir("a")
        signal.setitimer(signal.ITIMER_REAL, 600)
        sys.setrecursionlimit(60)
        sys.stdout.close()
        sys.stdout = None
        return 1

    def look():
        import os
        import signal
        import sys

        print("heard")
        return os.listdir("."), sys.getrecursionlimit() > 60, signal.getitimer(signal.ITIMER_REAL)

    with Zygote() as zygote:
        slot = zygote.slot()
        failed(slot.run(code(litter)), RESULT, "left files", "'a'")
        report = slot.run(code(look))
        assert report.value() == ([], True, (0, 0)) and report.printed == "heard\n"
        assert os.path.exists("/etc/passwd")


def test_what_a_task_changes_is_put_back():
    def change(what):
        import ctypes
        import decimal
        import os
        import random
        import signal
        import sys

        if what == "environment":
            os.environ["A"] = "1"
            ctypes.CDLL(None).setenv(b"B", b"2", 1)
            del os.environ["PATH"]
        elif what == "decimal":
            decimal.getcontext().prec = 3
            decimal.DefaultContext.prec = 4
        elif what == "process":
            os.chdir("/")
            os.umask(0)
            signal.signal(signal.SIGUSR1, signal.SIG_IGN)
            signal.alarm(600)
        elif what == "lists":
            sys.path.insert(0, "/nowhere")
            sys.argv = ["x"]
        elif what == "descriptors":
            os.close(1)
            os.dup2(os.open("/dev/null", os.O_RDWR), 2)
            os.close(3)
        elif what == "random":
            random.seed(7)
        return random.random() if what == "random" else None

    def look():
        import ctypes
        import decimal
        import os
        import signal
        import sys

        variables = {key: value for key, value in os.environ.items() if key != "FAAS_TASK_ID"}
        os.write(2, b"heard")
        in_c = [ctypes.CDLL(None).getenv(name) == 0 for name in (b"B", b"PATH")]
        third = str(decimal.Decimal(1) / 3)
        here = os.getcwd(), os.umask(0o077), signal.alarm(0), signal.getsignal(signal.SIGUSR1) == signal.SIG_DFL
        return variables, in_c, third, here, sys.path[:], sys.argv

    with Zygote() as zygote:
        slot = zygote.slot()
        before = slot.run(code(look)).value()
        for what in ("environment", "decimal", "process", "lists", "descriptors"):
            assert (slot.run(code(change), what).retires, what) == (0, what)
            report = slot.run(code(look))
            assert (report.value(), report.printed) == (before, "heard"), what
        seeded = slot.run(code(change), "random").value()
        drawn = [slot.run(code(lambda: __import__("random").random())).value() for _ in range(2)]
        assert len({seeded, *drawn}) == 3


def test_coroutines_are_awaited_and_generators_come_as_lists():
    async def later(n):
        import asyncio

        await asyncio.sleep(0.001)
        return n

    async def some(n):
        for each in range(n):
            yield each

    def few(n):
        yield from range(n)

    with Zygote() as zygote:
        slot = zygote.slot()
        assert [slot.run(code(each), 3).value() for each in (later, some, few)] == [3, [0, 1, 2], [0, 1, 2]]


@pytest.mark.root
def test_a_mounted_folder_can_be_read_and_nothing_beside_it():
    with tempfile.TemporaryDirectory() as place:
        for name in ("open", "closed"):
            os.mkdir(os.path.join(place, name))
            pathlib.Path(place, name, "file").write_text(name)
        with Zygote(mounts=[f"{place}/open"]) as zygote:
            slot = zygote.slot()
            assert slot.run(pickle.dumps(eval), f"open('{place}/open/file').read()").value() == "open"
            failed(slot.run(pickle.dumps(eval), f"open('{place}/closed/file').read()"), RAISED, "PermissionError")


def test_a_function_moves_files_between_its_folders():
    def move():
        import os

        os.mkdir("from")
        os.mkdir("to")
        open("from/file", "w").close()
        os.rename("from/file", "to/file")
        os.link("to/file", "from/again")
        names = os.listdir("to") + os.listdir("from")
        os.remove("to/file")
        os.remove("from/again")
        return names

    with Zygote() as zygote:
        assert zygote.slot().run(code(move)).value() == ["file", "again"]


def test_a_task_knows_its_id_and_attempt():
    def who():
        import os

        return os.environ["FAAS_TASK_ID"], os.environ["FAAS_ATTEMPT"]

    with Zygote() as zygote:
        slot = zygote.slot()
        task = slot.send(code(who), pickle.dumps(((), {})), attempt=3)
        name, attempt = slot.report().value()
        assert name.replace("-", "") == task.hex() and attempt == "3"


def test_jails_hold_where_they_are_said_to(public_path):
    def look(address, path):
        import os
        import socket

        found = {"user": os.getuid(), "groups": os.getgroups(), "here": os.listdir(".")}
        found["no new privileges"] = "NoNewPrivs:\t1" in open("/proc/thread-self/status").read()
        try:
            socket.create_connection(address, timeout=1)
        except OSError as error:
            found["network"] = error.errno
        try:
            os.kill(1, 0)
            found["kill"] = "may"
        except OSError as error:
            found["kill"] = type(error).__name__
        try:
            open(path, "w")
            found["write"] = "may"
        except OSError:
            found["write"] = "may not"
        try:
            os.setuid(0)
            found["root"] = "may"
        except OSError:
            found["root"] = "may not"
        return found

    with Zygote() as zygote, socket.create_server(("127.0.0.1", 0)) as listener:
        slot, other = zygote.slot(), zygote.slot()
        task = code(look), listener.getsockname(), str(public_path / "file")
        jails, found = zygote.facts["jails"], slot.run(*task).value()
        assert found["no new privileges"] and found["here"] == []
        if os.getuid() == 0:
            assert "own-user" in jails, zygote.facts
        if "own-user" in jails:
            assert found["user"] != 0 and found["groups"] == [] and found["kill"] == "PermissionError"
            assert found["user"] != other.run(*task).value()["user"]
            assert found["write"] == "may not" and found["root"] == "may not"
        if "no-network" in jails:
            assert found["network"] == 101, "the network is unreachable"


@pytest.mark.parametrize(
    ("python", "user"),
    [
        pytest.param(sys.executable, None, id="this Python"),
        pytest.param("/usr/bin/python3", None, id="system Python", marks=pytest.mark.root),
        pytest.param("/usr/bin/python3", 65534, id="system Python as nobody", marks=pytest.mark.root),
    ],
)
def test_what_is_hidden_cannot_be_read(python, user):
    """It is open to every user here, so that nothing but the hiding closes it."""
    with tempfile.TemporaryDirectory() as place, contextlib.ExitStack() as stack:
        os.chmod(place, 0o755)
        tokens, data = pathlib.Path(place, "tokens"), pathlib.Path(place, "data")
        tokens.write_text("sesame")
        data.mkdir()
        (data / "core-0.log").write_text("kept")
        zygote = stack.enter_context(Zygote(python, user, hidden=[str(tokens), str(data)]))
        assert "no-secrets" in zygote.facts["jails"], zygote.facts
        slot = zygote.slot()

        def found(expression):
            report = slot.run(code(eval), expression)
            return report.value() if report.outcome == 0 else None

        assert not found(f"open({str(tokens)!r}).read()")
        assert not found(f"__import__('os').listdir({str(data)!r})")
        assert not found(f"open('/proc/{zygote.process.pid}/environ', 'rb').read()")
        assert not found(f"open('/proc/{zygote.process.pid}/root{tokens}').read()")
        assert found("open('/etc/passwd').read()"), "what everybody may read is there"


def test_an_operator_who_names_what_is_not_there_is_told():
    with pytest.raises(AssertionError, match="--preload nowhere_at_all"):
        Zygote(preload=["nowhere_at_all"])


def test_who_waits_takes_no_processor():
    def switches(pid):
        text = pathlib.Path(f"/proc/{pid}/status").read_text()
        return sum(int(line.split()[1]) for line in text.splitlines() if "ctxt_switches" in line)

    with Zygote() as zygote:
        slots = [zygote.slot() for _ in range(4)]
        assert all(slot.is_well(ADD) for slot in slots)
        pids = [zygote.process.pid, *descendants(zygote.process.pid)]
        until_steady(lambda: [switches(pid) for pid in pids])
        before = [(cpu_ticks(pid), switches(pid)) for pid in pids]
        time.sleep(2)
        assert [(cpu_ticks(pid), switches(pid)) for pid in pids] == before


def test_a_large_result_stays_until_the_worker_has_taken_it():
    def large():
        return b"x" * 2_000_000

    def halfway():
        return [b"y" * 2_000_000, (n for n in range(3))]

    def loud():
        print("z" * 2_000_000)
        return b"z" * 2_000_000

    with Zygote() as zygote:
        slot = zygote.slot()
        for pause in (0, 0.05, 0.1):
            for _ in range(2):
                slot.send(code(large), pickle.dumps(((), {})), flags=READS_DATA)
            for _ in range(2):
                name = slot.report().data[0]
                time.sleep(pause)
                assert (slot.folder() / name).read_bytes() == large()
                (slot.folder() / name).unlink()
        for function, kind in ((halfway, RESULT), (loud, OUTPUT)):
            slot.send(code(function), pickle.dumps(((), {})), flags=READS_DATA)
            failed(slot.report(), kind)
            # The slot removes the empty folder after its report. Unlike `Path.glob`, `glob.glob` allows for that.
            assert not glob.glob("*", root_dir=slot.folder()), "nobody takes what no report names"


def test_only_what_cannot_be_written_by_name_is_given_to_the_slow_pickler():
    spec = importlib.util.spec_from_file_location("data", FOLDER / "data.py")
    data = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(data)
    with tempfile.TemporaryDirectory() as folder:
        writer = data.Writer(folder, data.PIECE_MIN)
        written, pieces = writer.dumps([1.5, b"x" * data.PIECE_MIN], None)
        assert len(pieces) == 1 and writer.dumps([1.5], object()) == (pickle.dumps([1.5], protocol=5), ())
        assert b"x" * 100 not in written
        assert dill.loads(writer.dumps([lambda: 6], dill)[0])[0]() == 6
        # What is long without a large part is one itself.
        writer.remove(pieces)
        value = [f"{n:0500}" for n in range(4000)], b"y" * data.PIECE_MIN
        written, pieces = writer.dumps(value, None)
        assert len(written) < 1000 and os.listdir(writer.place) == [*pieces]
        assert data.loads(written, writer.place, pieces) == value


def test_every_python_knows_its_own_code():
    text = "def swap(a, b, c):\n    a, b = b, a\n    a, b, c = c, a, b\n    return a, b, c\n"
    text += "def defaults():\n    def inner(a=1,\n              b=2):\n        pass\n"
    text += "def unreachable():\n    return\n    yield\n"
    program = f"""if True:
        import sys
        names = {{"__name__": "versions"}}
        exec(sys.stdin.read(), names)
        exec({text!r}, names)
        code, more = names["swap"].__code__, sys.version_info >= (3, 11)
        fields = "argcount posonlyargcount kwonlyargcount nlocals stacksize flags code consts names varnames filename name"
        fields += " qualname firstlineno linetable exceptiontable" if more else " firstlineno "
        fields += "" if more else "linetable" if sys.version_info >= (3, 10) else "lnotab"
        fields_of = lambda code, all=fields + " freevars cellvars": [getattr(code, "co_" + name) for name in all.split()]
        import contextlib, dataclasses
        todo = [compile(open(module.__file__).read(), "", "exec") for module in (contextlib, dataclasses)]
        todo += [code, names["defaults"].__code__, names["unreachable"].__code__]
        for each in todo:
            assert names["other_maker"](fields_of(each)) is None, each
            todo += [inner for inner in each.co_consts if type(inner) is type(code)]
        fields = fields_of(code)
        fields[6] = bytes(len(fields[6]))
        assert names["OURS"] not in (names["other_maker"](fields) or "nothing").split(" or ")
        print("known")"""
    source = (FOLDER / "versions.py").read_text()
    for python in installed():
        done = subprocess.run([python, "-c", program], input=source, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert done.stdout == "known\n", (python, done.stderr)


def test_what_a_program_prints_stays_with_its_task():
    def beside():
        import subprocess

        subprocess.run("echo secret > /dev/stderr", shell=True)

    with Zygote() as zygote:
        slot = zygote.slot()
        assert slot.run(code(beside)).printed == "secret\n"
        assert slot.run(code(lambda: print("mine"))).printed == "mine\n"


def test_standard_output_may_be_wrapped():
    def wrap(is_kept):
        import io
        import sys

        sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding="utf-8")
        print("wrapped")
        if is_kept:
            sys.kept = sys.stdout

    with Zygote() as zygote:
        slot, speak = zygote.slot(), code(lambda: print("mine"))
        for is_kept in (False, True, False):
            assert slot.run(code(wrap), is_kept).printed == "wrapped\n"
            for _ in range(2):
                report = slot.run(speak)
                assert (report.value(), report.printed) == (None, "mine\n")


def test_each_task_finds_an_event_loop():
    async def later():
        return 5

    def own_loop():
        import asyncio

        return asyncio.get_event_loop().run_until_complete(asyncio.sleep(0, 5))

    with Zygote() as zygote:
        slot = zygote.slot()
        # From 3.14 on, get_event_loop() makes no loop.
        for function in (own_loop, own_loop, later, own_loop) if sys.version_info < (3, 14) else (later, later):
            report = slot.run(code(function))
            assert (report.value(), report.retires) == (5, 0), function


def test_the_time_zone_is_put_back():
    def zone(name):
        import os
        import time

        if name:
            os.environ["TZ"] = name
            time.tzset()
        return time.localtime(0).tm_hour

    with Zygote() as zygote:
        slot = zygote.slot()
        here = slot.run(code(zone), "").value()
        assert slot.run(code(zone), "XYZ-7").value() == 7
        assert slot.run(code(zone), "").value() == here


def test_log_handlers_go_with_their_task():
    def log():
        import logging

        logger = logging.getLogger("a")
        logger.addHandler(logging.StreamHandler())
        logger.warning("once")

    def log_to_file():
        import logging

        logging.basicConfig(filename=".log", level=logging.DEBUG)
        logging.info("here")
        return open(".log").read()

    with Zygote() as zygote:
        slot = zygote.slot()
        for function, value, printed in ((log, None, "once\n"), (log_to_file, "INFO:root:here\n", "")) * 2:
            report = slot.run(code(function))
            assert (report.value(), report.printed, report.retires) == (value, printed, 0), function
        assert slot.run(code(lambda: __import__("logging").info("not asked for"))).printed == ""


def test_each_task_may_say_how_processes_start():
    def start_method():
        import multiprocessing

        multiprocessing.set_start_method("fork")

    def shared():
        from multiprocessing import shared_memory

        memory = shared_memory.SharedMemory(create=True, size=100)
        memory.close()
        memory.unlink()

    with Zygote() as zygote:
        slot = zygote.slot()
        for function in (start_method, start_method, shared, shared):
            report = slot.run(code(function))
            assert (report.value(), report.retires, report.printed) == (None, 0, ""), function


def test_a_pool_of_processes_finds_what_the_program_defines():
    def pools():
        import concurrent.futures
        import multiprocessing

        with multiprocessing.Pool(2) as pool:
            first = pool.map(square, range(4))
        with concurrent.futures.ProcessPoolExecutor(2) as pool:
            return first, list(pool.map(square, range(4)))

    with Zygote() as zygote:
        slot = zygote.slot()
        report = slot.run(code(pools))
        assert report.value() == ([0, 1, 4, 9], [0, 1, 4, 9]) and not report.retires


def test_each_task_may_use_a_fork_server_and_a_manager():
    def task():
        import multiprocessing

        context = multiprocessing.get_context("forkserver")
        with context.Manager() as manager, context.Pool(1) as pool:
            return pool.apply(sum, (manager.list([1, 2]),))

    with Zygote() as zygote:
        slot = zygote.slot()
        for _ in range(2):
            report = slot.run(code(task))
            assert (report.value(), report.retires) == (3, 0), report.printed


def test_processes_that_are_spawned_get_queues_and_an_initializer():
    def spawn():
        import multiprocessing

        spawning = multiprocessing.get_context("spawn")
        queue, (end, other) = spawning.Queue(), spawning.Pipe()
        process = spawning.Process(target=lambda queue, end: queue.put(end.recv() + 1), args=(queue, other))
        process.start()
        end.send(1)
        found = queue.get(timeout=20)
        process.join()
        with spawning.Pool(1, initializer=lambda n: setattr(multiprocessing, "n", n), initargs=(3,)) as pool:
            return found, pool.apply(lambda: multiprocessing.n)

    with Zygote() as zygote:
        report = zygote.slot().run(cloudpickle.dumps(by_value(spawn)))
        assert report.outcome == 0 and report.value() == (2, 3), (report.words, report.printed)


def test_processes_get_by_value_what_has_no_name():
    def pools(function, items):
        import multiprocessing

        found = []
        for method in ("fork", "spawn"):
            with multiprocessing.get_context(method).Pool(2) as pool:
                found.append(pool.map(function, items) + pool.map(lambda n: n + 1, items))
        return found

    with Zygote() as zygote:
        slot = zygote.slot()
        task = slot.send(cloudpickle.dumps(by_value(pools)), cloudpickle.dumps(((by_value(lambda n: n * n), [2, 3]), {})))
        report = slot.report()
        assert report.task == task and report.value() == [[4, 9, 3, 4]] * 2, report.words


def test_who_cannot_be_put_back_is_not_charged_to_the_next():
    def spoil():
        import sys

        del sys.argv

    with Zygote() as zygote:
        slot = zygote.slot()
        slot.run(code(spoil)).value()
        assert slot.end() == "signal 9", "the worker gives what waits to another slot"


def test_bytes_of_another_python_are_told():
    """Pickled by real Pythons of other versions: corpus/pickled/make.sh says how."""
    place = pathlib.Path(__file__).parents[2] / "systems/faas/corpus/pickled"
    files = sorted(place.glob("*.pickle"))
    assert len(files) >= 6, "the corpus is there"
    ours = "%d.%d" % sys.version_info[:2]
    with Zygote() as zygote:
        for file in files:
            version = file.stem.split("-")[1]
            slot = zygote.slot()
            try:
                report = slot.run(file.read_bytes(), 3)
            except Died:
                raise AssertionError(f"{file.name} ended its slot: {slot.end()}") from None
            if version == ours:
                assert report.value() == 10, file
            else:
                failed(report, FUNCTION, "another Python", version if version > "3.9" else "3.", "this is Python " + ours)
        assert zygote.slot().is_well(ADD)
