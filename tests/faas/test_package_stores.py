"""Runs the main tests of the `ringwise` Python package with the shared stores.

With --full, test_package.py runs all of the package's tests with each store.
"""

import pytest

from faas.stores import Stores


@pytest.mark.parametrize("kind", ["redis", "dht"])
def test_the_main_tests_of_the_package_pass_with_shared_stores(package, kind):
    files = [f"tests/test_{name}.py" for name in ("client", "data", "executor", "pipelines")]
    with Stores(kind) as stores:
        package.run_own_tests(stores, *files)
