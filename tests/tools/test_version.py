"""Tests the copies of the version that the root Cargo.toml sets.

The Python client has a copy, because it also runs from a source archive or from a directory in another project.
"""

import tomllib

import ringwise
from support.programs import ROOT

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def test_the_python_client_has_the_version_of_the_workspace():
    assert ringwise.__version__ == VERSION, "update systems/faas/client/src/ringwise/_version.py"


def test_the_package_for_cargo_install_has_the_version_of_the_workspace():
    manifest = tomllib.loads((ROOT / "scripts/packages/cargo/Cargo.toml").read_text())
    assert manifest["package"]["version"] == VERSION, "update scripts/packages/cargo/Cargo.toml and its lock file"
