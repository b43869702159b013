"""Builds the first programs of the README and of the guide as a newcomer does, from the library's packages alone.

Each program is a crate of its own, with the dependencies that its page shows. The crates share one target directory, and start from the
workspace's lock file, so that a second build compiles only the packages that have changed.
"""

import json
import os
import re
import shutil
import subprocess
import tarfile
import tomllib
from pathlib import Path

from support import installs
from support.programs import ROOT

PAGES = {"readme": ROOT / "README.md", "guide": ROOT / "runtime/ringwise/guide/tasks.md"}
FOLDER = installs.INSTALLS / "first-programs"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def cargo(command: str, *options: str, cwd: Path) -> str:
    """Runs a command of Cargo in the shared target directory, and returns its standard output."""
    result = subprocess.run(
        ["cargo", command, "--quiet", *options],
        cwd=cwd,
        env={**os.environ, "CARGO_TARGET_DIR": str(FOLDER / "target")},
        check=False,
        text=True,
        capture_output=True,
        timeout=installs.INSTALL_SECONDS_MAX,
    )
    assert result.returncode == 0, f"`cargo {command}` failed in {cwd}:\n{result.stdout}{result.stderr}"
    return result.stdout


def write_if_changed(path: Path, contents: bytes) -> None:
    """Writes a file unless it is up to date, because Cargo detects a change by the file's modification time."""
    if not path.exists() or path.read_bytes() != contents:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(contents)


def unpack(archive: Path, folder: Path) -> None:
    """Makes `folder` contain exactly the files of a package."""
    stale = {path for path in folder.rglob("*") if path.is_file()}
    with tarfile.open(archive) as package:
        for member in package:
            if file := package.extractfile(member):
                path = folder.joinpath(*Path(member.name).parts[1:])
                write_if_changed(path, file.read())
                stale.discard(path)
    for path in stale:
        path.unlink()


def package_library() -> dict[str, Path]:
    """Packages and unpacks every crate that may be published. Returns the directory of each."""
    members = json.loads(cargo("metadata", "--no-deps", "--format-version=1", cwd=ROOT))["packages"]
    folders = {member["name"]: FOLDER / "packages" / member["name"] for member in members if member["publish"] != []}
    selection = [f"--package={name}" for name in folders]
    cargo("package", "--no-verify", "--allow-dirty", *selection, cwd=ROOT)
    for name, folder in folders.items():
        unpack(FOLDER / f"target/package/{name}-{VERSION}.crate", folder)
    return folders


def create_crate(name: str, packages: dict[str, Path]) -> Path:
    """Creates a crate from the first manifest and the first program of a page, and returns its directory.

    If the page shows its first test apart from the program, that test becomes an integration test.
    """
    page = PAGES[name].read_text()
    dependencies = re.findall(r"```toml\n(.*?)```", page, re.DOTALL)[0]
    blocks = re.findall(r"```rust([^\n]*)\n(.*?)```", page, re.DOTALL)
    program = blocks[0][1]
    test = next(code for attributes, code in blocks if "test_harness" in attributes)
    manifest = [
        f'[package]\nname = "{name}"\nversion = "0.1.0"\nedition = "2024"',
        dependencies.replace('git = "…"', f'version = "={VERSION}"'),
        # Without this table, Cargo would take the crate for a member of the surrounding workspace.
        "[workspace]",
        "[profile.dev]\ndebug = false",
        "[patch.crates-io]",
        *(f"{package} = {{ path = '{folder}' }}" for package, folder in packages.items()),
    ]
    crate = FOLDER / name
    write_if_changed(crate / "Cargo.toml", "\n".join(manifest).encode())
    write_if_changed(crate / "src/main.rs", program.encode())
    if test != program:
        write_if_changed(crate / "tests/first.rs", test.encode())
    shutil.copy(ROOT / "Cargo.lock", crate)
    return crate


def prepare() -> None:
    """Compiles the programs and their tests in advance."""
    packages = package_library()
    for name in PAGES:
        crate = create_crate(name, packages)
        cargo("build", cwd=crate)
        cargo("test", "--no-run", cwd=crate)
