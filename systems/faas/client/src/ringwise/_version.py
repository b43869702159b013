"""The version of the root Cargo.toml; tests/tools/test_version.py compares the two.

It has its own file so that the build can read it without importing the package.
"""

__version__ = "0.1.7"
