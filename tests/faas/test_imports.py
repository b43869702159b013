"""What a module sets up when it is imported lasts, and what a task changes does not."""

import pickle

import pytest

from faas.pickling import code
from faas.slot import Zygote

EVAL = pickle.dumps(eval)
# Each case has the module's statements, an expression that observes their effect, and a task's attempt to undo it.
SETTINGS = {
    "variable": ("os.environ['SHOP'] = 'a'", "os.environ.get('SHOP')", "del os.environ['SHOP']"),
    "native variable": ("os.putenv('NATIVE', 'b')", "os.system('test $NATIVE')", "os.unsetenv('NATIVE')"),
    "home": ("os.environ['HOME'] = '/shop'", "os.environ['HOME'] == '/shop'", "os.environ['HOME'] = '/'"),
    "zone": ("os.environ['TZ'] = 'XYZ-7'; time.tzset()", "time.localtime(0).tm_hour", "del os.environ['TZ']"),
    "decimal": ("decimal.getcontext().prec = 4", "str(decimal.Decimal(1) / 3)", "decimal.getcontext().prec = 9"),
    "context": (
        "sys.tenant = contextvars.ContextVar('tenant'); sys.tenant.set(3)",
        "hasattr(sys, 'tenant') and sys.tenant.get(0)",
        "sys.tenant.set(4)",
    ),
    "path": ("sys.path.insert(0, '/shop')", "sys.path[0]", "sys.path.remove('/shop')"),
    "directory": ("os.chdir('/usr')", "os.getcwd() == '/usr'", "os.chdir('/')"),
    "umask": ("os.umask(0o027)", "os.umask(0o027)", "os.umask(0)"),
    "signal": ("signal.signal(10, print)", "signal.getsignal(10) is print", "signal.signal(10, signal.SIG_IGN)"),
    "interrupt": ("signal.signal(2, print)", "signal.getsignal(2) is print", "signal.signal(2, signal.SIG_IGN)"),
    "warnings": ("warnings.simplefilter('error')", "warnings.filters[0][0]", "warnings.simplefilter('always')"),
    "recursion": ("sys.setrecursionlimit(5000)", "sys.getrecursionlimit()", "sys.setrecursionlimit(300)"),
    "root logger": (
        "logging.basicConfig(level=20)",
        "logging.getLogger('a').info('b')",
        "logging.root.handlers.clear()",
    ),
    "logger": (
        "logging.getLogger('c').addHandler(logging.StreamHandler(sys.stdout))",
        "len(logging.getLogger('c').handlers)",
        "logging.getLogger('c').handlers = [logging.StreamHandler(), logging.StreamHandler()]",
    ),
    "open file": (
        "sys.file = open('/etc/passwd', 'rb')",
        "hasattr(sys, 'file') and os.pread(sys.file.fileno(), 4, 0)",
        "",
    ),
}
# A slot that is forked from a process with these does not inherit them.
NOT_INHERITED = {
    "stream": (
        "sys.stdout = io.TextIOWrapper(sys.stdout.detach(), 'ascii', 'replace')",
        "print('\u00e9')",
        "sys.stdout = io.StringIO()",
    ),
    "thread": ("threading.Thread(target=time.sleep, args=[600], daemon=True).start()", "threading.active_count()", ""),
    "process": ("sys.child = subprocess.Popen(['sleep', '600'])", "hasattr(sys, 'child')", "os.popen('true').close()"),
    "timer": ("signal.setitimer(0, 600, 600)", "signal.getitimer(0)[1]", "signal.setitimer(1, 600)"),
    "file": ("open(os.environ['TMPDIR'] + '/kept', 'w').close()", "os.listdir(os.environ['TMPDIR'])", "os.mkdir('x')"),
    "loop": (
        "sys.loop = asyncio.new_event_loop(); asyncio.set_event_loop(sys.loop)",
        "hasattr(sys, 'loop') and asyncio.get_event_loop() is sys.loop",
        "asyncio.run(asyncio.sleep(0))",
    ),
}
IMPORTS = "import asyncio, contextvars, decimal, io, logging, os, signal, subprocess, sys, threading, time, warnings\n"


def run(slot, statements, expression="None"):
    """Returns the value of the expression and the output. The slot must stay in use."""

    def task(statements, expression):
        names = {}
        exec(statements, names)  # noqa: S102 (the cases are source text)
        return eval(expression, names)

    report = slot.run(code(task), IMPORTS + statements, expression)
    assert not report.retires, (statements, expression)
    return report.value(), report.printed


def test_the_set_up_of_a_module_that_a_task_imports_lasts(public_path):
    with Zygote(pythonpath=[str(public_path)]) as zygote:
        for number, (name, (set_up, look, undo)) in enumerate({**SETTINGS, **NOT_INHERITED}.items()):
            (public_path / f"shop{number}.py").write_text(IMPORTS + set_up)
            slot = zygote.slot()
            without, first = run(slot, "", look), run(slot, f"import shop{number}", look)
            assert first != without and run(slot, "", look) == first, name
            run(slot, undo)
            assert run(slot, "", look) == first, name
            slot.kill()


def test_the_set_up_of_a_preloaded_module_lasts(public_path):
    (public_path / "shop.py").write_text(IMPORTS + "\n".join(set_up for set_up, _, _ in SETTINGS.values()))
    with (
        Zygote(pythonpath=[str(public_path)]) as plain,
        Zygote(pythonpath=[str(public_path)], preload=["shop"]) as warm,
    ):
        importing, slot = plain.slot(), warm.slot()
        run(importing, "import shop")
        for name, (_, look, undo) in SETTINGS.items():
            expected = run(importing, "", look)
            assert run(slot, "", look) == expected, name
            run(slot, undo)
            assert run(slot, "", look) == expected, name


def test_changes_of_the_importing_task_do_not_last(public_path):
    changes = "os.environ['{0}'] = '1'; sys.path.append('/{0}'); logging.root.addHandler(logging.{1}())\n"
    (public_path / "shop.py").write_text(IMPORTS + changes.format("MODULE", "StreamHandler"))
    task = changes.format("BEFORE", "Handler") + "import shop\n" + changes.format("AFTER", "Handler")
    look = "sorted({'BEFORE', 'MODULE', 'AFTER'} & {*os.environ}), sys.path[-2:], len(logging.root.handlers)"
    with Zygote(pythonpath=[str(public_path)]) as zygote:
        slot = zygote.slot()
        last = run(slot, "", "sys.path[-1]")[0]
        run(slot, task)
        assert run(slot, "", look)[0] == (["MODULE"], [last, "/MODULE"], 1)


def test_a_module_seeds_the_random_numbers_of_later_tasks(public_path):
    (public_path / "shop.py").write_text("import random\nrandom.seed(7)")
    with Zygote(pythonpath=[str(public_path)]) as zygote:
        slot = zygote.slot()
        assert [run(slot, "import random, shop", "random.randrange(100)")[0] for _ in range(4)] == [41, 19, 50, 83]


@pytest.mark.parametrize(
    ("leak", "retires"),
    [
        ("__import__('socket').socketpair()", False),
        ("[each := __import__('sqlite3').connect('.db'), each.execute('create table a (b)')]", False),
        ("open('/etc/passwd')", True),
        ("__import__('threading').Timer(600, print).start()", True),
    ],
)
def test_only_connections_may_outlast_a_task(public_path, leak, retires):
    (public_path / "shop.py").write_text(IMPORTS + SETTINGS["open file"][0] + "\n" + NOT_INHERITED["thread"][0])
    with Zygote(pythonpath=[str(public_path)]) as zygote:
        report = zygote.slot().run(EVAL, f"setattr(__import__('shop'), 'kept', {leak})")
        assert (report.value(), report.retires) == (None, retires)


def test_the_traceback_of_a_failed_import_has_only_user_code(public_path):
    (public_path / "shop.py").write_text("1 / 0")
    with Zygote(pythonpath=[str(public_path)]) as zygote:
        traceback = zygote.slot().run(EVAL, "__import__('shop')").traceback
        assert "shop.py" in traceback and traceback.count("File") == 2, traceback
