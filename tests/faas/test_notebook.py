"""Tests the installed `ringwise` Python package in Jupyter notebooks. The first run installs Jupyter and scikit-learn."""

import json
import re

import pytest
from support.installs import TESTS, python_with

from faas.package import SCRIPT, TABLE, Package

pytestmark = pytest.mark.by_hand


@pytest.fixture(scope="module")
def package():
    base = python_with(TESTS / "faas/notebook-requirements.txt")
    with Package(base) as package:
        # Jupyter looks for its templates in the environment that runs it.
        (package.python.parents[1] / "share").symlink_to(base.parents[1] / "share")
        yield package


def test_the_example_notebooks_work(package, stores):
    package.run_own_tests(stores, "tests/test_notebooks.py")


def test_a_notebook(package, stores, tmp_path):
    cells = [
        SCRIPT + TABLE,
        "sum(client.map(area, range(10_000), progress=True))",
        "table.submit(5).result()",
        "area.submit('a')",
    ]
    cells[-1] += ".exception()"
    document = {
        "cells": [
            {"cell_type": "code", "id": str(n), "metadata": {}, "source": text, "outputs": [], "execution_count": None}
            for n, text in enumerate(cells)
        ],
        "metadata": {"kernelspec": {"name": "python3", "display_name": "Python 3", "language": "python"}},
        "nbformat": 4,
        "nbformat_minor": 5,
    }
    file = tmp_path / "notebook.ipynb"
    file.write_text(json.dumps(document))
    with package.served(stores.new()) as faas:
        done = package.run(faas.base, "-m", "nbconvert", "--execute", "--to", "markdown", "--stdout", file)
    assert done.returncode == 0, done.stderr
    out = done.stdout
    assert "1047040476799.9" in out and "50.265482" in out and "TypeError" in out, out
    assert len(re.findall(r"10,000 of 10,000", out)) == 1 and out.count(" left") == 0, out
