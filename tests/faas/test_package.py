"""Tests the distributions of the `ringwise` Python package, and runs its own test suite against the installed wheel."""

from faas.package import site_packages


def test_the_package_builds_and_declares_its_dependency(package):
    assert sorted(file.suffix for file in package.dist.iterdir()) == [".gz", ".whl"]
    (metadata,) = site_packages(package.python).glob("ringwise-*.dist-info/METADATA")
    assert "Requires-Dist: cloudpickle" in metadata.read_text()


def test_the_test_suite_of_the_package_passes(package, stores):
    package.run_own_tests(stores, "--ignore=tests/test_notebooks.py")
