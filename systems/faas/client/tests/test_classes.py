"""Instances and exceptions of a script's classes survive the round trip and keep their class."""

import collections
import dataclasses
import enum
import functools
import subprocess
import sys
import typing

import pytest


@dataclasses.dataclass
class Point:
    x: int
    y: int = 0


class Slotted:
    __slots__ = ("__weakref__", "x")

    def __init__(self, x):
        self.x = x

    def __eq__(self, other):
        return type(other) is type(self) and other.x == self.x


class Colour(enum.Enum):
    RED = 1


class Row(typing.NamedTuple):
    x: int
    text: str = "b"


Pair = collections.namedtuple("Pair", "a b")


class Reworded(Exception):
    def __init__(self, code):
        super().__init__(f"code {code}")
        self.code = code


class Named(Exception):
    def __init__(self, code, *, where):
        super().__init__(code)
        self.where = where


class NoFile(OSError):
    def __init__(self, path):
        super().__init__(2, "no such table", path)


class Cached:
    def __init__(self, n):
        self.n = n

    @functools.cached_property
    def twice(self):
        return 2 * self.n


@functools.lru_cache(maxsize=100)
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)


def made(kind, *args):
    return kind(*args)


def fail(kind, args, named):
    raise kind(*args, **named)


@pytest.mark.parametrize("value", [Point(1, 2), Slotted(3), Pair(1, "b"), Row(1), Colour.RED], ids=repr)
def test_objects_survive_a_round_trip(client, value):
    assert client.submit(lambda value: [value], value).result(30) == [value]


def test_classes_of_the_script_can_be_instantiated_on_a_worker(client):
    assert client.submit(made, Point, 1, 2).result(30) == Point(1, 2)
    assert client.submit(made, Pair, 1, 2).result(30) == Pair(1, 2)
    assert client.submit(made, Row, 1).result(30) == Row(1)
    assert client.submit(made, Slotted, 1).result(30) == Slotted(1)
    assert client.submit(lambda: lambda n: n + 1).result(30)(1) == 2


@pytest.mark.parametrize(
    ("kind", "args", "named"),
    [
        (Reworded, (5,), {}),
        (Named, (5,), {"where": "here"}),
        (NoFile, ("prices",), {}),
        (subprocess.CalledProcessError, (), {"returncode": 3, "cmd": "ls"}),
    ],
)
def test_exceptions_with_custom_constructors_survive_a_round_trip(client, kind, args, named):
    expected = kind(*args, **named)
    error = client.submit(fail, kind, args, named).exception(30)
    assert type(error) is kind
    assert (str(error), error.args, vars(error)) == (str(expected), expected.args, vars(expected))
    assert getattr(error, "filename", None) == getattr(expected, "filename", None)


def test_cached_functions_are_sent_with_an_empty_cache(client):
    assert client.submit(fibonacci, 60).result(30) == 1548008755920
    assert client.submit(lambda: (fibonacci(9), fibonacci.cache_info().currsize)).result(30) == (34, 10)
    assert client.submit(lambda cached: cached.twice, Cached(4)).result(30) == 8


def test_decorated_methods_are_bound(client):
    class Model:
        factor = 2

        @client.function(retries=1)
        def scale(self, x):
            return self.factor * x

        @client.function
        def copy(self):
            return type(self)()

        @client.function
        @classmethod
        def outer_class(cls, x):
            return cls.factor * x

        @classmethod
        @client.function
        def inner_class(cls, x):
            return cls.factor * x

        @client.function
        @staticmethod
        def outer_static(x):
            return 3 * x

        @staticmethod
        @client.function
        def inner_static(x):
            return 3 * x

    class Larger(Model):
        factor = 3

    model = Larger()
    assert type(model.copy.submit().result(30)) is Larger  # Returning a copy must not undo the decorators.
    for method in (model.scale, Larger.outer_class, model.outer_class, Larger.outer_static, model.inner_static):
        assert method(5) == method.submit(5).result(30) == method.options(priority=1).submit(x=5).result(30) == 15
        assert list(method.map([1, 2], chunksize=2)) == [3, 6]
    assert model.scale.task_options.retries == 1 and Model.scale.submit(model, 5).result(30) == 15
    assert Larger.inner_class(5) == client.submit(Larger.inner_class, 5).result(30) == 15
    if (3, 9) <= sys.version_info < (3, 13):
        assert Larger.inner_class.submit(5).result(30) == 15
    else:
        with pytest.raises(TypeError, match="above @classmethod"):
            Larger.inner_class.submit(5)


def test_a_builtin_method_is_sent_with_the_current_state_of_its_object(client):
    prices = {}
    lookup = prices.get
    for price in (1, 2):
        prices["tea"] = price
        assert client.submit(lookup, "tea").result(30) == price
