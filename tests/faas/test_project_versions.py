"""A task runs the client's version of its project, or has a warning that names the module."""

import contextlib
import shutil
import subprocess

import pytest
from support.processes import Process
from support.programs import FAAS, ROOT
from support.waiting import until

from faas.pythons import environment
from faas.server import Faas
from faas.test_applications import run

FILES = {
    "rates.py": "RATE = 1\n",
    "plugin.py": "RATE = 1\n",
    "store/__init__.py": "",
    "store/parts/kinds.py": "import enum\nclass State(enum.Enum):\n    PAID = 1\n",
    "store/tasks.py": """
import importlib, os, sys, threading
from rates import RATE
from store.parts.kinds import State
lock = threading.Lock()

def copyable(state=State.PAID):
    assert state is State.PAID and os.environ["FAAS_ATTEMPT"] == "1"
    return f"{RATE} by {'name' if __name__ in sys.modules else 'value'}"

def uncopyable():
    with lock:
        return RATE

def optional():
    try:
        return importlib.import_module("plugin").RATE
    except Exception:
        return "default"

def imports_late(state=None):
    from store.parts.kinds import State
    return state is State.PAID

def mixes():
    return RATE, importlib.import_module("store.parts.kinds").State is State
""",
}
PROGRAM = """
import importlib, pathlib, ringwise.uncopyable
ringwise.uncopyable.PROBE_SECONDS_MAX = 60
{first}
from store import tasks
{then}
with Pool({options}) as pool:
    try:
        future = {call}
    except ringwise.PicklingError as error:
        print(json.dumps(f"submit raised: {{error}}"))
    else:
        outcome, differing = future.exception() or future.result(), future.output.partition("client's in")[2]
        print(json.dumps(f"{{outcome}}{{differing and ', differs:'}}{{differing.rstrip()}}"))
"""


def is_refused_for(module, outcome):
    return f"module {module} " in outcome and "differs from the client's" in outcome


class Copies(contextlib.ExitStack):
    """The client's and the worker's copy of the project."""

    def __init__(self, folder):
        super().__init__()
        self.client, self.worker = folder / "client", folder / "worker"
        (self.client / "store/parts").mkdir(parents=True)
        for name, text in FILES.items():
            (self.client / name).write_text(text)
        shutil.copytree(self.client, self.worker)

    def serve(self, *options):
        faas = Faas("--workers", "1", "--pythonpath", self.worker, *options, mode="local")
        self.url = self.enter_context(faas).base

    def call(self, call, first="", then="", options="", is_outside=False):
        folder = self.client.with_name("outside") if is_outside else self.client
        folder.mkdir(exist_ok=True)
        first = f"sys.path.append({str(self.client)!r})\n{first}"
        call = call if "submit" in call else f"pool.submit(tasks.{call})"
        return run(folder, PROGRAM.format(first=first, then=then, options=options, call=call), self.url)


@pytest.fixture
def copies(public_path):
    with Copies(public_path) as copies:
        yield copies


def edit(file, text="RATE = 2\n"):
    file.write_text(text)


@pytest.mark.parametrize(("side", "options"), [("client", ""), ("worker", "initializer=os.getpid")])
def test_an_indirect_import_that_differs_never_runs_silently(copies, side, options):
    edit(getattr(copies, side) / "rates.py")
    edit(getattr(copies, side) / "plugin.py")
    copies.serve()
    assert copies.call("copyable", options=options) == f"{2 if side == 'client' else 1} by value"
    assert is_refused_for("rates", copies.call("uncopyable", options=options))
    assert copies.call("copyable", options=options, is_outside=True).endswith(", differs: rates")
    assert copies.call("mixes", options=options).endswith("True), differs: rates")


def test_a_copy_that_imports_its_own_classes_is_reported(copies):
    edit(copies.worker / "rates.py")
    copies.serve()
    then = "first = Pool().submit(tasks.mixes)\nfirst.result()"
    assert "worker's classes of store.parts.kinds" in copies.call("pool.submit(str, first.output)", then=then)


def test_a_copy_that_imports_its_classes_from_sent_sources_is_reported(copies):
    shutil.rmtree(copies.worker / "store")
    copies.serve()
    then = """
first = Pool()
futures = [first.submit(tasks.imports_late, state) for state in (tasks.State.PAID, None, tasks.State.PAID)]
warned = [(future.result(), "classes of store.parts.kinds" in future.output) for future in futures]
"""
    assert copies.call("pool.submit(str, warned)", then=then) == "[(False, True), (False, False), (False, True)]"


@pytest.mark.parametrize("options", ["", "initializer=os.getpid"])
def test_old_and_new_clients_share_a_worker_during_a_deployment(copies, options):
    copies.serve()
    edit(copies.client / "rates.py")
    assert is_refused_for("rates", copies.call("uncopyable", options=options))
    edit(copies.worker / "rates.py")
    assert copies.call("uncopyable", options=options) == "2"
    edit(copies.client / "rates.py", FILES["rates.py"])
    assert is_refused_for("rates", copies.call("uncopyable", options=options))


def test_a_task_cannot_hide_that_a_late_import_differs(copies):
    edit(copies.worker / "plugin.py")
    copies.serve()
    assert [copies.call("optional") for _ in range(2)] == ["2, differs: plugin"] * 2


@pytest.mark.parametrize("options", ["", "initializer=os.getpid"])
def test_a_deployment_needs_no_restart_and_costs_no_attempt(copies, options):
    copies.serve()
    assert copies.call("copyable", options=options) == "1 by name"
    edit(copies.client / "rates.py")
    assert copies.call("copyable", options=options) == "2 by value"
    edit(copies.worker / "rates.py")
    assert copies.call("uncopyable", options=options) == "2"


def test_a_worker_that_cannot_import_the_project_uses_copies(copies):
    for folder in (copies.client, copies.worker):
        edit(folder / "rates.py", "import os\nRATE = os.environ['RATE']\n")
    copies.serve()
    assert copies.call("copyable", first="os.environ['RATE'] = '3'") == "3 by value"
    assert "cannot import store.tasks (KeyError" in copies.call("uncopyable", first="os.environ['RATE'] = '3'")


def test_a_preloaded_module_counts_as_it_was_imported(copies):
    copies.serve("--preload", "store.tasks")
    assert copies.call("mixes") == "(1, True)"
    edit(copies.worker / "rates.py")
    assert copies.call("copyable") == "1 by name"
    edit(copies.client / "rates.py")
    assert copies.call("copyable") == "2 by value"
    assert is_refused_for("rates", copies.call("uncopyable"))
    edit(copies.client / "rates.py", FILES["rates.py"])
    assert copies.call("copyable") == "1 by name"


def test_a_task_imports_the_modules_that_a_deployment_lacks_or_has_in_another_version(copies):
    edit(copies.client / "store/extra.py")
    copies.serve()
    then = "def job():\n    from store import extra\n    return extra.RATE, copyable()"
    assert copies.call("pool.submit(job)", then=then, first="from store.tasks import copyable") == "(2, '1 by value')"
    edit(copies.worker / "store/extra.py", "RATE = 0\n")
    assert copies.call("pool.submit(job)", then=then, first="from store.tasks import copyable") == "(2, '1 by value')"


def test_an_edited_task_imports_the_unchanged_modules_of_its_package(copies):
    source = "import importlib\ndef job(): return importlib.import_module('store.parts.kinds').State.PAID.value + {}"
    edit(copies.client / "store/jobs.py", source.format(2))
    edit(copies.worker / "store/jobs.py", source.format(1))
    copies.serve()
    assert copies.call("pool.submit(job)", then="from store.jobs import job") == "3"


def test_a_module_of_the_client_counts_as_it_was_imported(copies):
    edit(copies.worker / "rates.py")
    copies.serve()
    change = "pathlib.Path('rates.py').write_text('RATE = 2\\n')\n"
    assert copies.call("copyable", then=change) == "1 by value"
    edit(copies.client / "rates.py", FILES["rates.py"])
    reload = "importlib.reload(sys.modules['rates']), importlib.reload(tasks)"
    assert copies.call("copyable", then=f"Pool().submit(tasks.copyable).result()\n{change}{reload}") == "2 by name"


def test_code_that_autoreload_has_replaced_is_never_silently_stale(copies):
    copies.serve()
    replace = """
assert Pool().submit(tasks.copyable).result() == "1 by name"
path, scope = pathlib.Path(tasks.__file__), {}
path.write_text(path.read_text().replace("{RATE} by", "new by").replace("return RATE\\n", "return 'new'\\n"))
exec(path.read_text(), scope)
tasks.copyable.__code__, tasks.uncopyable.__code__ = scope["copyable"].__code__, scope["uncopyable"].__code__
__import__("time").sleep(ringwise.manifest.EDIT_CHECK_SECONDS_MAX)
"""
    assert copies.call("copyable", then=replace).startswith("new by")
    edit(copies.client / "store/tasks.py", FILES["store/tasks.py"])
    assert is_refused_for("store.tasks", copies.call("uncopyable", then=replace))


def test_a_program_can_insist_on_copies(copies):
    copies.serve()
    then = "import cloudpickle, store\ncloudpickle.register_pickle_by_value(store)\ntasks.RATE = 5"
    assert copies.call("copyable", then=then) == "5 by value"


def test_a_decorated_function_is_imported(copies):
    source = "import ringwise\nfrom store import tasks\n@ringwise.Client().function\ndef job(): return tasks.mixes()\n"
    for folder in (copies.client, copies.worker):
        edit(folder / "store/jobs.py", source)
    copies.serve()
    assert copies.call("pool.submit(job)", then="from store.jobs import job") == "(1, True)"


def test_each_worker_of_a_mixed_fleet_chooses_its_form(copies):
    faas = copies.enter_context(Faas(mode="pull"))
    copies.url = faas.base
    for options in (["--label", "with", "--pythonpath", copies.worker], ["--label", "without"]):
        copies.enter_context(Process([FAAS, "worker", "1", faas.keys["dispatch"], *options], env=environment()))
    call = "pool.function(tasks.copyable, queue={!r}).submit(tasks.State.PAID)".format
    assert copies.call(call("with")) == "1 by name"
    assert copies.call(call("without")) == "1 by value"
    assert copies.call(f"pool.function(lambda: {call('without')}.result(), queue='with').submit()") == "1 by value"
    error = copies.call("pool.function(tasks.uncopyable, queue='without').submit()")
    assert error.startswith("submit raised") and "has no module" in error and "`lock`" in error


def test_the_state_of_an_application_reaches_no_other_client(copies):
    copies.serve()
    swap = "pool.submit(lambda: [os.environ.setdefault('OWNER', {!r}), os.listdir(), os.mkdir('x')][:2])".format
    assert copies.call(swap("a"), options="initializer=os.getpid") == "['a', []]"
    assert copies.call(swap("b"), options="initializer=os.getuid") == "['b', []]"
    assert copies.call(swap("c")) == "['c', []]"
    assert copies.call(swap("d")) == "['d', []]"
    edit(copies.client / "rates.py")
    assert copies.call(swap("e"), options="initializer=os.getpid") == "['e', []]"


def test_a_surplus_process_runs_its_exit_handlers_and_cannot_hang_in_them(copies):
    copies.worker.chmod(0o777)
    mark = copies.worker / "exited"
    copies.serve()
    handlers = f"atexit.register(time.sleep, 600), atexit.register(os.mkdir, {str(mark)!r})"
    copies.call("copyable", first="import atexit, time", options=f"initializer=lambda: ({handlers})")
    copies.call("copyable")
    until(mark.exists, "the exit handler to run")


def test_a_worker_without_the_project_uses_the_modules_that_the_initializer_imports(copies):
    shutil.rmtree(copies.worker / "store")
    copies.serve()
    assert (
        copies.call("mixes", first="def set_up():\n    import store.tasks", options="initializer=set_up") == "(1, True)"
    )


def test_futures_and_large_buffers_accompany_definitions_by_name(copies):
    copies.serve()
    then = """
import pickle
state, large = Pool().submit(tasks.State, 1), pickle.PickleBuffer(bytearray(2 << 20))
def check(first, second, buffer):
    return tasks.copyable(state), first is second is state, len(buffer) + len(large) >> 20
"""
    assert copies.call("pool.submit(check, state, tasks.State.PAID, large)", then=then) == "('1 by name', True, 4)"


def test_the_previous_client_runs_its_own_code_after_a_task_by_name(copies, tmp_path):
    package = tmp_path / "released.zip"
    subprocess.run(["git", "archive", "-o", package, "3951a84f:systems/faas/client/src"], cwd=ROOT, check=True)
    program = """
        from store.tasks import copyable

        def task():
            import rates
            return rates.RATE, copyable()

        print(json.dumps([Pool(initializer=each).submit(task).result() for each in (None, os.getpid)]))
    """
    copies.serve()
    assert copies.call("copyable") == "1 by name"
    edit(copies.client / "rates.py")
    assert run(copies.client, program, copies.url, package) == [[2, "2 by value"]] * 2
