"""Builds our programs, and finds or installs the benchmark clients and the peers (similar programs, such as Redis).

Everything is installed under target/.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from support.reference_servers import PACKAGES, SERVERS, install

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
WORK = ROOT / "target/benchmarks"
OURS = {"dht", "balancer", "faas", "loadgen"}
CONDA_VERSIONS = {**dict(PACKAGES), "nginx": "1.31.1", "caddy": "2.11.2"}
# For each tool: the name of its executable, its conda-forge package and its Debian package.
PROGRAMS = {
    "Valkey": ("valkey-server", "valkey-server", "valkey-server"),
    "valkey-benchmark": ("valkey-benchmark", "valkey-server", None),
    "Redis": ("redis-server", "redis-server", "redis-server"),
    "HAProxy": ("haproxy", None, "haproxy"),
    "nginx": ("nginx", "nginx", "nginx-light"),
    "Caddy": ("caddy", "caddy", "caddy"),
    "wrk": ("wrk", None, "wrk"),
    "h2load": ("h2load", None, "nghttp2-client"),
    "openssl": ("openssl", None, "openssl"),
    "perf": ("perf", None, "linux-perf"),
    "Node": ("node", None, "nodejs"),
}


class Unusable(Exception):
    """A prerequisite is missing or an argument is wrong. The message tells the user what to do."""


def cargo(*words: object) -> None:
    if not shutil.which("cargo"):
        raise Unusable("Not installed: cargo (1.95 or newer). Install Rust from https://rustup.rs.")
    subprocess.run(["cargo", *map(str, words)], cwd=ROOT, check=True)


def build(names: set[str]) -> Path:
    cargo("build", "--release", "--locked", *(f"--bin={name}" for name in sorted(names)))
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release"


def find_program(name: str, may_install: bool) -> str:
    """Returns the path of a tool's executable. The pinned version from conda-forge is preferred to one in PATH."""
    program, conda, debian = PROGRAMS[name]
    folders = [os.environ["PATH"], "/usr/sbin"]
    advice = [f"run `sudo apt-get install {debian}`"] if debian else []
    if conda:
        version = CONDA_VERSIONS[conda]
        if may_install and shutil.which("micromamba"):
            install(conda, version)
        folders[:0] = [f"{SERVERS}/{conda}-{version}/{folder}" for folder in ("sbin", "bin")]
        advice.insert(0, f"put micromamba (https://mamba.readthedocs.io) in PATH, so that {version} can be installed")
    if found := shutil.which(program, path=":".join(folders)):
        return os.path.abspath(found)
    raise Unusable(f"Not installed: {program}. To get it, {', or '.join(advice)}.")


def find_library(name: str, may_install: bool) -> str:
    """Returns the directory in which Celery or BullMQ is installed.

    The library is installed first if it is missing, or if its list of pinned packages has changed.
    """
    folder = WORK / name.lower()
    if name == "Celery":
        pins, debian = HERE / "requirements.txt", "python3-venv"
        commands = [[sys.executable, "-m", "venv", "."], ["bin/python3", "-m", "pip", "install", "-qr", pins]]
    else:
        pins, debian = ROOT / "tests/frameworks/package-lock.json", "npm"
        commands = [["cp", pins, pins.with_name("package.json"), "."], ["npm", "ci", "--silent", "--no-audit"]]
    stamp = folder / "installed.txt"
    if not stamp.exists() or stamp.read_text() != pins.read_text():
        if not may_install:
            raise Unusable(f"Not installed: {name}. To get it, omit --no-install.")
        folder.mkdir(parents=True, exist_ok=True)
        try:
            for command in commands:
                subprocess.run(command, cwd=folder, check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            raise Unusable(f"Installing {name} needs the Debian package {debian}, and has failed: {error}") from error
        shutil.copy(pins, stamp)
    return str(folder)


def find_all(names: set[str], programs: Path | None, may_install: bool) -> dict[str, str]:
    """Returns the path of each tool. All missing peers are reported together, before the build starts."""
    paths, problems = {}, []
    if may_install:
        print("Looking for the peers, and installing missing ones under target/.", file=sys.stderr)
    for name in sorted(names - OURS):
        try:
            paths[name] = (find_program if name in PROGRAMS else find_library)(name, may_install)
        except Unusable as problem:
            problems.append(str(problem))
    if problems:
        raise Unusable(
            "\n".join([*problems, "To measure without them, select rows with --only or peers with --peers."])
        )
    programs = programs or build(names & OURS)
    for name in sorted(names & OURS):
        paths[name] = str(programs / name)
        if not shutil.which(paths[name]):
            raise Unusable(f"{programs} has no program {name}. Omit --programs to build it.")
    return paths


def version(name: str, path: str) -> str:
    if name in PROGRAMS:
        option = {"HAProxy": "-v", "nginx": "-v", "Caddy": "version", "openssl": "version"}.get(name, "--version")
        done = subprocess.run([path, option], capture_output=True, text=True, check=False)
        text = done.stdout + done.stderr
    else:
        text = Path(path, "installed.txt").read_text().partition(name.lower())[2]
    found = re.search(r"\d+\.\d+\.\d+", text)
    return found[0] if found else "unknown"
