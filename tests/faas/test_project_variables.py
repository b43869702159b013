"""A task that is imported by name sees the client's variables, as it would in a forked process."""

import pytest

from faas.server import Faas
from faas.test_applications import run

CONFIG = """
import dataclasses, decimal, functools, importlib, os
FACTOR, STAGE, RATE = 1, os.getenv("STAGE"), decimal.Decimal(1)
FAST, SLOW = object(), object()
MODE, OPTIONS, SEEN, TABLE, connection = SLOW, {"mode": SLOW}, [], [0] * 9000, None

@dataclasses.dataclass
class Limits:
    most: int = 1
    unit = "kg"
    def scaled(self): return self.most * FACTOR
LIMITS = Limits()

@functools.lru_cache
def cached(): return FACTOR
def hook(): return "plain"
def connected(): return connection
def visit(*_): return SEEN.append(1) or len(SEEN)
def visits(): return len(SEEN)

def report(default=SLOW):
    same = importlib.import_module("config").Limits is type(LIMITS), MODE is FAST, OPTIONS["mode"] is SLOW is default
    return FACTOR, STAGE, str(RATE), list(OPTIONS), LIMITS.most, Limits.unit, TABLE[-1], cached(), hook(), same
"""
CHANGES = """
os.environ["STAGE"] = "test"
import config, operator
from config import OPTIONS
def wrap(plain):
    return functools.wraps(plain)(lambda: plain() + 10)
results = []
for change in [
    "", "config.FACTOR = 3", "config.FACTOR = 1", "config.RATE /= 4", "OPTIONS['new'] = 1", "config.LIMITS.most = 5",
    "config.Limits.unit = 'g'", "config.TABLE[-1] = 7", "config.hook = lambda: 'patched'", "config.MODE = config.FAST",
    "config.TABLE = bytes(2 << 20)", "config.visits = wrap(config.visits)",
]:
    exec(change)
    with Pool(initializer=%s) as pool:
        calls = [config.report], [operator.methodcaller("scaled"), config.Limits(2)], [config.visits]
        results.append([change] + [pool.submit(*call).result() for call in calls])
print(json.dumps(results))
"""


@pytest.fixture
def url(public_path):
    (public_path / "config.py").write_text(CONFIG)
    with Faas("--workers", "1", "--pythonpath", public_path, mode="local") as faas:
        yield faas.base


@pytest.mark.parametrize("initializer", ["None", "os.getpid"])
def test_tasks_see_the_changes_of_the_client(public_path, url, initializer):
    assert run(public_path, CHANGES % initializer, url) == run(public_path, CHANGES % initializer)


def test_the_variables_of_the_initializer_and_of_its_tasks_last(public_path, url):
    program = """
        import config
        def connect():
            import config
            config.connection = "worker"
        config.connection, config.SEEN = "client", [1]
        with Pool(initializer=connect) as pool:
            calls = config.connected, config.visit, config.visit, config.visits
            print(json.dumps([pool.submit(each).result() for each in calls]))
    """
    assert run(public_path, program, url) == run(public_path, program) == ["worker", 2, 3, 3]


def test_a_later_client_starts_with_its_own_values(public_path, url):
    program = "import config\n{}\nprint(Pool().submit({}).result())".format
    assert run(public_path, program("", "config.visit"), url) == 1
    assert run(public_path, program("", "config.visits"), url) == 0
    assert run(public_path, program("config.FACTOR = 3", "config.cached"), url) == 3
    assert run(public_path, program("", "eval, '__import__(\"config\").FACTOR'"), url) == 1


def test_functions_without_an_initializer_keep_their_variables_apart(public_path, url):
    program = (
        "import config\npool = Pool()\nprint([pool.submit(f).result() for f in [config.visits, config.visit] * 3])"
    )
    assert run(public_path, program, url) == [0, 1, 0, 2, 0, 3]
