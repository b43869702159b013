"""Builds our programs, and finds or installs the benchmark clients and the peers (similar programs, such as Redis).

Everything is installed under target/.
"""

import glob
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from support import installs
from support.programs import ROOT
from support.reference_servers import PACKAGES

HERE = Path(__file__).resolve().parent
WORK = ROOT / "target/benchmarks"
# Our programs, each with its path in Cargo's output directory.
OURS = {name: name for name in ("dht", "balancer", "faas", "scheduler", "waves", "loadgen")}
EXAMPLES = {"stand", "cluster"}
OURS |= {name: f"examples/{name}" for name in EXAMPLES}
# The workspaces under scripts/ that implement one program on our library and on its peers.
CRATES = {"web_bench", "runtime_bench", "sim_bench", "raft_bench", "ecosystem"}
# For each library, the file that pins its version.
LIBRARIES = {"Celery": HERE / "requirements.txt", "BullMQ": ROOT / "tests/frameworks/package-lock.json"}
CONDA_VERSIONS = {**dict(PACKAGES), "nginx": "1.31.1", "caddy": "2.11.2"}
# For each tool: the name of its executable, its conda-forge package and its Debian package.
PROGRAMS = {
    "Valkey": ("valkey-server", "valkey-server", "valkey-server"),
    "valkey-benchmark": ("valkey-benchmark", "valkey-server", None),
    "Redis": ("redis-server", "redis-server", "redis-server"),
    "redis-benchmark": ("redis-benchmark", None, "redis-tools"),
    "beanstalkd": ("beanstalkd", None, "beanstalkd"),
    "etcd": ("etcd", None, "etcd-server"),
    "PostgreSQL": ("postgres", None, "postgresql"),
    "HAProxy": ("haproxy", None, "haproxy"),
    "nginx": ("nginx", "nginx", "nginx-light"),
    "Caddy": ("caddy", "caddy", "caddy"),
    "wrk": ("wrk", None, "wrk"),
    "h2load": ("h2load", None, "nghttp2-client"),
    "openssl": ("openssl", None, "openssl"),
    "perf": ("perf", None, "linux-perf"),
    "Node": ("node", None, None),
}
# Debian's package of Node.js is too old.
NODE_SOURCE = "Node.js 26 or newer from https://nodejs.org"
KNOWN = {*OURS, *CRATES, *LIBRARIES, *PROGRAMS}
VERSION_OPTIONS = {"HAProxy": "-v", "nginx": "-v", "beanstalkd": "-v", "Caddy": "version", "openssl": "version"}


class Unusable(Exception):
    """A prerequisite is missing or an argument is wrong. The message tells the user what to do."""


def cargo(*words: object) -> None:
    if not shutil.which("cargo"):
        raise Unusable("Not installed: cargo (1.100 or newer). Install Rust from https://rustup.rs.")
    subprocess.run(["cargo", *map(str, words)], cwd=ROOT, check=True)


def build(names: set[str]) -> Path:
    if binaries := sorted(names - EXAMPLES):
        cargo("build", "--profile=dist", "--locked", *(f"--bin={name}" for name in binaries))
    if examples := sorted(names & EXAMPLES):
        cargo("build", "--profile=dist", "--locked", "--workspace", *(f"--example={name}" for name in examples))
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "dist"


def find_program(name: str, may_install: bool) -> str:
    """Returns the path of a tool's executable. The pinned version from conda-forge is preferred to one in PATH."""
    program, conda, debian = PROGRAMS[name]
    folders = [os.environ["PATH"], "/usr/sbin", *sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True)]
    advice = [f"run `sudo apt-get install {debian}`"] if debian else []
    if name == "Node":
        advice.append(f"install {NODE_SOURCE}")
    if conda:
        version = CONDA_VERSIONS[conda]
        if may_install and shutil.which("micromamba"):
            installs.conda_program(conda, version)
        folders[:0] = [f"{ROOT}/target/servers/{conda}-{version}/{folder}" for folder in ("sbin", "bin")]
        advice.insert(0, f"put micromamba (https://mamba.readthedocs.io) in PATH, so that {version} can be installed")
    if found := shutil.which(program, path=":".join(folders)):
        return os.path.abspath(found)
    raise Unusable(f"Not installed: {program}. To get it, {', or '.join(advice)}.")


def find_library(name: str, may_install: bool) -> str:
    """Returns the directory in which Celery or BullMQ is installed."""
    install: Callable[[Path], Path]
    if name == "Celery":
        install, source, needed = installs.python_with, LIBRARIES[name], "the Debian package python3-venv"
    else:
        install, source, needed = installs.node_modules, LIBRARIES[name].parent, NODE_SOURCE
    try:
        if may_install:
            install(source)
    except (OSError, subprocess.SubprocessError) as error:
        raise Unusable(f"Installing {name} needs {needed}, and has failed: {error}") from error
    return installed(name, installs.folder_for(source))


def find_crate(name: str, may_install: bool) -> str:
    """Returns the directory with the programs of one of CRATES."""
    if may_install:
        manifest = f"--manifest-path=scripts/{name}/Cargo.toml"
        cargo("build", "--release", "--locked", manifest, f"--target-dir=target/{name}")
    return installed(name, ROOT / "target" / name / "release")


def installed(name: str, folder: Path) -> str:
    if not folder.exists():
        raise Unusable(f"Not installed: {name}. To get it, omit --no-install.")
    return str(folder)


def find_all(names: set[str], programs: Path | None, may_install: bool) -> dict[str, str]:
    """Returns the path of each tool. All missing peers are reported together, before the build starts."""
    paths, problems = {}, []
    if may_install and names - OURS.keys():
        print("Looking for the peers, and installing missing ones under target/.", file=sys.stderr)
    for name in sorted(names - OURS.keys()):
        find = find_program if name in PROGRAMS else find_library if name in LIBRARIES else find_crate
        try:
            paths[name] = find(name, may_install)
        except Unusable as problem:
            problems.append(str(problem))
    if problems:
        raise Unusable(
            "\n".join([*problems, "To measure without them, select rows with --only or peers with --peers."])
        )
    programs = programs or build(names & OURS.keys())
    for name in sorted(names & OURS.keys()):
        paths[name] = str(programs / OURS[name])
        if not shutil.which(paths[name]):
            raise Unusable(f"{programs} has no program {name}. Omit --programs to build it.")
    return paths


def find_baseline(names: set[str], folder: Path) -> dict[str, str]:
    """Returns the paths of those of our servers that `names` has, in the directory of another build."""
    servers = {name: folder / OURS[name] for name in names & OURS.keys() - {"loadgen"}}
    required = [*servers.values(), *[folder / "runtime_bench"] * ("runtime_bench" in names)]
    if missing := [str(path) for path in required if not shutil.which(path)]:
        raise Unusable(f"The baseline lacks {min(missing)}. Copy it there, or select other rows with --only.")
    return {name: str(path) for name, path in servers.items()} | dict.fromkeys(names & CRATES, str(folder))


def version(name: str, path: str) -> str:
    if name in PROGRAMS:
        option = VERSION_OPTIONS.get(name, "--version")
        done = subprocess.run([path, option], capture_output=True, text=True, check=False)
        text = done.stdout + done.stderr
    else:
        text = LIBRARIES[name].read_text().partition(name.lower())[2]
    found = re.search(r"\d+\.\d+(\.\d+)?", text)
    return found[0] if found else "unknown"
