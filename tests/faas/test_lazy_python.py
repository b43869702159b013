"""Tests that tasks see the annotations, `type` aliases and lazy imports of the newest Python as the script does."""

import json

from support.processes import Process

from faas.package import SOURCE
from faas.pythons import environment, extreme
from faas.server import Faas

SCRIPT = """
import dataclasses, inspect, json, ringwise, sys, typing
from annotationlib import Format, get_annotations
lazy import xml.dom.minidom
lazy from fractions import Fraction
if typing.TYPE_CHECKING:
    from decimal import Decimal

type Pair[T] = tuple[T, T]
type Tree = list[Tree] | int

class Settings:
    retries: int = 3
    parent: Settings | None
    def scaled(self, by: float) -> Settings: ...
class Row(typing.TypedDict, total=False):
    price: float
class Point(typing.NamedTuple):
    x: int
@dataclasses.dataclass
class Order:
    count: int
    price: Decimal = 2

def plain_class(): return typing.get_type_hints(Settings), typing.get_type_hints(Settings.scaled)
def typed_dict(): return typing.get_type_hints(Row), Row.__optional_keys__
def named_tuple(): return typing.get_type_hints(Point), Point(1)
def dataclass(): return Order(3), get_annotations(Order, format=Format.FORWARDREF)["count"]
def unknown_name(price: Decimal = 4, *, count: int = 2): return price * count
def aliases(pair: Pair[int] = (1, 2)):
    return Pair.__value__[int], Tree.__value__.__args__[0].__args__[0] is Tree
def lazy_imports(): return Fraction(1, 2), xml.dom.minidom.parseString("<a/>").documentElement.tagName

functions = [plain_class, typed_dict, named_tuple, dataclass, unknown_name, aliases, lazy_imports]
with ringwise.Client(sys.argv[1]) as client:
    futures = [client.submit(lambda function: repr(function()), function) for function in functions]
    assert client.submit(unknown_name).result() == 8
# The local calls come last, because they evaluate what is lazy.
remote = [str(future.exception() or future.result()) for future in futures]
print(json.dumps([remote, [repr(function()) for function in functions]]))
"""


def test_tasks_give_the_results_of_local_calls(tmp_path):
    python = extreme("3.15")
    (tmp_path / "script.py").write_text(SCRIPT)
    with Faas("--workers", 1, "--python", python, mode="local") as faas:
        script = Process(
            [python, "script.py", faas.base], cwd=tmp_path, env=environment(PYTHONPATH=str(SOURCE / "src"))
        )
        assert script.wait() == 0, script.logged()
    remote, local = json.loads(script.logged())
    assert remote == local
