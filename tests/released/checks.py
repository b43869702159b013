"""Helpers for the release checks, to find releases, start a program and report results."""

import os
import pathlib
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# The recorded data of a release holds results of jobs and tasks. This TTL prevents them from expiring as they age.
ENVIRONMENT = {**os.environ, "RINGWISE_RESULT_TTL": "9999999m"}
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


def start(*args, cwd=None):
    """Starts a server, and returns the process and the fields of its READY line.

    If the server does not start, returns None and the end of the server's error output.
    """
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    child = subprocess.Popen(args, **pipes, env=ENVIRONMENT, cwd=cwd)
    line = child.stdout.readline()
    if not line.startswith("READY"):
        child.kill()
        return None, child.stderr.read()[-300:]
    subprocess.Popen(["cat"], stdin=child.stderr, stdout=subprocess.DEVNULL)
    return child, dict(word.split("=", 1) for word in line.split() if "=" in word)
