#!/usr/bin/env python3
"""Compares the public API of every library crate with that of the latest release, using cargo-semver-checks.

    rust_api.py release                     documents the release, which is needed once and takes a few minutes
    rust_api.py current                     documents the working tree, and fails if rustdoc prints a warning
    rust_api.py compare TOOL [CRATE ...]    compares the results for the named crates, or for all of them

TOOL is the path of cargo-semver-checks. The tool is given rustdoc's JSON of both trees, because it would otherwise build each crate
twice in a new workspace, without our lock file.
"""

import concurrent.futures
import json
import os
import shutil
import subprocess
import sys
import tempfile

from checks import HERE, ROOT, check, finish

RELEASE = "3780d8d"
# Both trees need the optional modules of the library. A module that the release's JSON lacks would not be compared.
FEATURES = "--features=ringwise/raft,ringwise/tls"
# The crate of the repository's own scripts is not part of a release.
TOOLS = ("xtask",)
WORK = ROOT / "target/released-api"
HIDDEN = {"other": "#[doc(hidden)]"}
# What the cores of a service send each other may change, because no other program can send or receive it.
MESSAGE_TYPES = ("Message", "ArchivedMessage", "MessageResolver")


def document(source, target, into, lints):
    """Writes the JSON of each library crate of the workspace `source` into the folder `into`. `lints` has rustdoc's flags."""
    cargo = lambda *words, **options: subprocess.run(["cargo", *words], cwd=source, check=True, **options)
    metadata = json.loads(cargo("metadata", "--no-deps", "--format-version=1", stdout=subprocess.PIPE).stdout)
    environment = {**os.environ, "RUSTDOC": str(HERE / "rustdoc-json"), "CARGO_TARGET_DIR": str(target)}
    environment["RUSTDOCFLAGS"] = lints
    # Cargo does not notice that RUSTDOC has changed. Delete earlier output to make it run rustdoc again.
    shutil.rmtree(target / "doc", ignore_errors=True)
    shutil.rmtree(into, ignore_errors=True)
    cargo("doc", "--workspace", "--lib", "--no-deps", "--locked", "--quiet", FEATURES, env=environment)
    into.mkdir(parents=True)
    for package in metadata["packages"]:
        for library in (each for each in package["targets"] if "lib" in each["kind"]):
            crate = json.loads((target / f"doc/{library['name']}.json").read_text())
            choose_public_items(crate, is_service=package["manifest_path"].split("/")[-3] == "systems")
            (into / f"{library['name']}.json").write_text(json.dumps(crate))


def choose_public_items(crate, is_service):
    """Chooses the items to compare. cargo-semver-checks skips items with `#[doc(hidden)]`.

    The old names of renamed items are hidden but must stay compatible, so the attribute is removed from all items. It
    is then added to a service's message types, which may change.
    """
    for item in crate["index"].values():
        item["attrs"] = [attribute for attribute in item["attrs"] if attribute != HIDDEN]
        if is_service and item["name"] in MESSAGE_TYPES and "enum" in item["inner"]:
            item["attrs"].append(HIDDEN)


def document_release():
    """Returns the folder with the release's JSON. It is cached per Rust version, because the JSON format varies."""
    version = subprocess.check_output(["rustc", "--version"], text=True).split()[1]
    folder = WORK / f"{RELEASE}-{version}"
    if not folder.exists():
        archive = subprocess.run(["git", "archive", RELEASE], cwd=ROOT, check=False, stdout=subprocess.PIPE)
        if archive.returncode != 0:
            sys.exit(f"This clone lacks the release {RELEASE}. Run `git fetch --unshallow`, then try again.")
        with tempfile.TemporaryDirectory() as source:
            subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)
            document(source, WORK / "build", WORK / "partial", "--cap-lints allow")
        (WORK / "partial").rename(folder)
        shutil.rmtree(WORK / "build")
    return folder


def compare(tool, released):
    """Returns the tool's report if the crate has a breaking change, or None."""
    current = WORK / "current" / released.name
    if not current.exists():
        return "the crate was removed"
    words = [
        tool,
        "semver-checks",
        "--release-type=minor",
        f"--baseline-rustdoc={released}",
        f"--current-rustdoc={current}",
    ]
    done = subprocess.run(words, check=False, capture_output=True, text=True)
    return done.stdout + done.stderr if done.returncode != 0 else None


match sys.argv[1:]:
    case ["release"]:
        document_release()
    case ["current"]:
        lints = "-D warnings -A rustdoc::private_intra_doc_links"
        document(ROOT, ROOT / "target", WORK / "current", lints)
    case ["compare", tool, *crates]:
        baseline = document_release()
        released = sorted(file for file in baseline.glob("*.json") if file.stem not in TOOLS)
        files = [baseline / f"{name}.json" for name in crates] or released
        assert files, f"{baseline} is empty"
        if not (WORK / "current").exists():
            sys.exit("Run `rust_api.py current` first.")
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            for file, report in zip(files, pool.map(lambda file: compare(tool, file), files)):
                check(f"{RELEASE} API of {file.stem}", report is None, report)
        finish()
    case _:
        sys.exit(__doc__)
