"""Runs rustdoc on the working tree or on a release, and stores the JSON of each library in a folder."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RUSTDOC = ROOT / "tests/released/rustdoc-json"
TARGET = ROOT / "target"
CURRENT = TARGET / "rust-api/current"
# The programs of earlier releases have no API, and are not linted.
PACKAGES = ("--workspace", "--exclude=released-programs")
# The optional modules of the library are part of its API. Clippy uses the same features, so the two share their dependencies.
FEATURES = "--all-features"


def document(source: Path, into: Path, **variables: str) -> None:
    """Documents the workspace `source` with these environment variables. The folder `into` exists only after a success."""
    environment = {**os.environ, "RUSTDOC": str(RUSTDOC), "CARGO_TARGET_DIR": str(TARGET), **variables}
    # Cargo does not notice that RUSTDOC has changed. Delete earlier output to make it run rustdoc again.
    shutil.rmtree(TARGET / "doc", ignore_errors=True)
    shutil.rmtree(into, ignore_errors=True)
    words = ["cargo", "doc", *PACKAGES, "--lib", "--no-deps", "--locked", "--quiet", FEATURES]
    if subprocess.run(words, cwd=source, env=environment, check=False).returncode != 0:
        sys.exit(f"`cargo doc` failed in {source}.")
    into.parent.mkdir(exist_ok=True)
    (TARGET / "doc").rename(into)


def document_current() -> None:
    """Documents the working tree, and exits if rustdoc prints a warning."""
    document(ROOT, CURRENT, RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links")


def current_folder() -> Path:
    """Returns the folder that `document_current` has written."""
    if not CURRENT.exists():
        sys.exit("Run `rust_api.py current` first.")
    return CURRENT


def document_release(release: str) -> Path:
    """Returns the folder with the release's JSON. It is cached per Rust version, because the JSON format varies."""
    version = subprocess.check_output(["rustc", "--version"], text=True).split()[1]
    folder = CURRENT.with_name(f"{release}-{version}")
    if not folder.exists():
        archive = subprocess.run(["git", "archive", release], cwd=ROOT, check=False, stdout=subprocess.PIPE)
        if archive.returncode != 0:
            sys.exit(f"This clone lacks the release {release}. Run `git fetch --unshallow`, then try again.")
        with tempfile.TemporaryDirectory() as source:
            # Without -m, the files would have old timestamps, and cargo would reuse the crates of another release.
            subprocess.run(["tar", "-x", "-m", "-C", source], input=archive.stdout, check=True)
            # All trees share the compiled dependencies. A wrapper makes cargo store the release's own crates under other names.
            document(Path(source), folder, RUSTDOCFLAGS="--cap-lints allow", RUSTC_WORKSPACE_WRAPPER="/usr/bin/env")
    return folder
