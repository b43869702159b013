"""The version. It has its own file so that the build can read it without importing the package."""

__version__ = "0.1.5"
