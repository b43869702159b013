"""Tests that local modules are sent with functions, and that exceptions come back with their details."""

import importlib
import traceback

import cloudpickle
import ringwise
from ringwise import modules
from ringwise.pickling import remote_exception, text
from ringwise.unchanged import is_same, used_by


def test_local_modules_are_sent_with_a_function(client, tmp_path, monkeypatch):
    (tmp_path / "prices.py").write_text("import taxes.rates\ndef gross(x):\n    return x * taxes.rates.RATE\n")
    (tmp_path / "taxes").mkdir()
    (tmp_path / "taxes/__init__.py").write_text("")
    (tmp_path / "taxes/rates.py").write_text(
        "RATE = 1.5\nclass Money:\n    def __init__(self, n):\n        self.n = n\n"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for name in ("prices", "taxes", "taxes.rates"):
        monkeypatch.delitem(modules.sys.modules, name, raising=False)
    prices, rates = importlib.import_module("prices"), importlib.import_module("taxes.rates")
    assert client.submit(prices.gross, 10).result(30) == 15
    assert client.submit(lambda money: money.n + 1, rates.Money(4)).result(30) == 5
    assert {"prices", "taxes"} <= modules.local_modules() and "pytest" not in modules.local_modules()
    assert not cloudpickle.list_registry_pickle_by_value(), "cloudpickle's registry should have been restored"


def test_local_modules_imported_inside_a_function_are_sent_with_it(client, tmp_path, monkeypatch):
    def gross(x):
        import shop.prices

        return shop.prices.Price(x).gross()

    for rate in (2, 3):  # Simulate two programs whose modules have the same names.
        place = tmp_path / str(rate)
        (place / "shop").mkdir(parents=True)
        (place / "shop/__init__.py").write_text("")
        (place / "shop/prices.py").write_text(
            "import rates\nclass Price:\n    def __init__(self, n):\n        self.n = n\n"
            "    def gross(self):\n        return self.n * rates.RATE\n"
        )
        (place / "rates.py").write_text(f"RATE = {rate}\n")
        monkeypatch.chdir(place)
        monkeypatch.syspath_prepend(place)
        assert [client.submit(gross, 10).result(30) for _ in range(4)] == [10 * rate] * 4


def test_imports_inside_a_function_follow_the_usual_import_rules(client, tmp_path, monkeypatch):
    def elsewhere():
        import os
        import sys
        import time

        import depot.goods.nails  # A namespace package that contains a file with a syntax error.

        import __main__

        return depot.goods.nails.PRICE, __main__.__name__, time.time() > 0, os.sep in sys.executable

    (tmp_path / "depot/goods").mkdir(parents=True)
    (tmp_path / "depot/goods/nails.py").write_text("PRICE = 3\n")
    (tmp_path / "depot/goods/template.py").write_text("PRICE = {{ price }} }\n")
    (tmp_path / "depot/latin.py").write_bytes(b"# coding: latin-1\nNAME = '\xe9'\n")
    (tmp_path / "depot/.#latin.py").symlink_to("nowhere")  # An editor's lock.
    (tmp_path / "depot/cart.py").write_text(
        "def total(n):\n    from .goods.nails import PRICE\n    from . import latin\n    return n * PRICE, latin.NAME\n"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for name in ("depot", "depot.cart"):
        monkeypatch.delitem(modules.sys.modules, name, raising=False)
    assert client.submit(elsewhere).result(30) == (3, "__main__", True, True)
    assert client.submit(importlib.import_module("depot.cart").total, 2).result(30) == (6, "\xe9")
    (tmp_path / "depot/goods/nails.py").write_text("PRICE = 40\n")
    assert client.submit(elsewhere).result(30)[0] == 40


def test_an_exception_shows_its_remote_traceback():
    pickled = text(cloudpickle.dumps(KeyError("colour")))
    error = remote_exception(pickled, [], "KeyError: 'colour'", "Traceback (most recent call last):\n  File there\n")
    shown = "".join(traceback.format_exception(type(error), error, None))
    assert isinstance(error, KeyError) and "File there" in shown and "direct cause" in shown
    error = remote_exception(text(b"cnowhere\nError\n."), [], "Error: no such colour", "")
    assert isinstance(error, ringwise.RemoteError) and str(error) == "Error: no such colour"


def test_a_function_is_pickled_again_when_something_may_have_changed():
    before = used_by(outer)
    assert is_same(used_by(outer), before)
    globals()["NUMBER"] = 2.5
    assert not is_same(used_by(outer), before)
    globals()["NUMBER"] = [1]
    assert used_by(outer) is None, "a list is mutable, so the function must be pickled again"
    globals()["NUMBER"] = 1.5
    assert used_by(lambda: before) is None and used_by(lambda: modules) is not None


NUMBER = 1.5


def inner():
    return [NUMBER for _ in "a"]


def outer():
    return inner()
