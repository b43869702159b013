"""Helpers for the release checks, to find releases and report results."""

import pathlib
import sys

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
failed = []


def releases(names=()):
    """Returns the folders of the named releases, or of all releases."""
    return [HERE / name for name in names] or sorted(file.parent for file in HERE.glob("*/options.json"))


def check(name, holds, why=""):
    print(f"{'holds' if holds else 'BROKEN'}  {name}{'' if holds else ': ' + why}", flush=True)
    if not holds:
        failed.append(name)


def finish():
    sys.exit(1 if failed else 0)
