#!/usr/bin/env python3
"""Compares the public API of every library crate with that of the latest release, using cargo-semver-checks.

    rust_api.py current                     documents the release once, then the working tree; fails if rustdoc prints a warning
    rust_api.py compare TOOL [CRATE ...]    compares the results for the named crates, or for all of them

TOOL is the path of cargo-semver-checks. The tool is given rustdoc's JSON of both trees, because it would otherwise build each crate
twice in a new workspace, without our lock file.
"""

import concurrent.futures
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
RELEASE = "3780d8d"
# The last release whose hidden items are public. It is compared as well as RELEASE, whose hidden items are otherwise ignored.
RELEASE_WITH_HIDDEN_ITEMS = "3780d8d"
# Both trees need the optional modules of the library. A module that the release's JSON lacks would not be compared.
FEATURES = "--features=ringwise/raft,ringwise/tls"
# The crates that are not compared: our tools, the internal libraries of the programs, and `serve`. That crate consists of re-exports
# from other crates, which cargo-semver-checks cannot see, so the crate in `names` checks it.
SKIPPED = re.compile(r"xtask|cli|cli_testing|ringwise_.+|serve")
# Released structs that are now type aliases, which cargo-semver-checks cannot see either. The crate in `names` checks them too.
NOW_ALIASES = ("ClientPage", "Dht", "DhtWithSettings", "MemberProcess", "Waves")
WORK = ROOT / "target/released-api"
HIDDEN = {"other": "#[doc(hidden)]"}
# What the cores of a service send each other may change, because no other program can send or receive it.
MESSAGE_TYPES = ("Message", "ArchivedMessage", "MessageResolver")


def document(source, into, lints, unhide=True):
    """Writes the JSON of each library crate of the workspace `source` into the folder `into`. `lints` has rustdoc's flags."""
    cargo = lambda *words, **options: subprocess.run(["cargo", *words], cwd=source, check=True, **options)
    metadata = json.loads(cargo("metadata", "--no-deps", "--format-version=1", stdout=subprocess.PIPE).stdout)
    target = ROOT / "target"
    environment = {**os.environ, "RUSTDOC": str(HERE / "rustdoc-json"), "CARGO_TARGET_DIR": str(target)}
    environment["RUSTDOCFLAGS"] = lints
    packages = metadata["packages"]
    if source != ROOT:
        # Without `serve`, no crate depends on the services, so cargo documents them without checking their function bodies.
        packages = [package for package in packages if not SKIPPED.fullmatch(package["name"])]
        # Both trees share the compiled dependencies. A wrapper makes cargo store the release's own crates under other names.
        environment["RUSTC_WORKSPACE_WRAPPER"] = shutil.which("env")
    # Cargo does not notice that RUSTDOC has changed. Delete earlier output to make it run rustdoc again.
    shutil.rmtree(target / "doc", ignore_errors=True)
    shutil.rmtree(into, ignore_errors=True)
    selection = [f"--package={package['id']}" for package in packages]
    cargo("doc", *selection, "--lib", "--no-deps", "--locked", "--quiet", FEATURES, env=environment)
    into.mkdir(parents=True)
    for package in packages:
        for library in (each for each in package["targets"] if "lib" in each["kind"]):
            crate = json.loads((target / f"doc/{library['name']}.json").read_text())
            choose_public_items(crate, package["manifest_path"].split("/")[-3] == "systems", unhide)
            (into / f"{library['name']}.json").write_text(json.dumps(crate))


def choose_public_items(crate, is_service, unhide):
    """Chooses the items to compare. cargo-semver-checks skips items with `#[doc(hidden)]`.

    With `unhide`, the attribute is removed from all items, because hidden items such as the old names of renamed items must stay
    compatible. It is added to a service's message types, which may change.
    """
    for item in crate["index"].values():
        if unhide:
            item["attrs"] = [attribute for attribute in item["attrs"] if attribute != HIDDEN]
        if is_service and item["name"] in MESSAGE_TYPES and "enum" in item["inner"]:
            item["attrs"].append(HIDDEN)


def document_release(release):
    """Returns the folder with the release's JSON. It is cached per Rust version, because the JSON format varies."""
    version = subprocess.check_output(["rustc", "--version"], text=True).split()[1]
    folder = WORK / f"{release}-{version}"
    if not folder.exists():
        archive = subprocess.run(["git", "archive", release], cwd=ROOT, check=False, stdout=subprocess.PIPE)
        if archive.returncode != 0:
            sys.exit(f"This clone lacks the release {release}. Run `git fetch --unshallow`, then try again.")
        with tempfile.TemporaryDirectory() as source:
            subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)
            document(source, WORK / "partial", "--cap-lints allow", release == RELEASE_WITH_HIDDEN_ITEMS)
        (WORK / "partial").rename(folder)
    return folder


def compare(tool, released):
    """Returns the tool's report if the crate has a breaking change, or None."""
    current = WORK / "current" / released.name
    if not current.exists():
        return "the crate was removed"
    crate = json.loads(released.read_text())
    for item in crate["index"].values():
        if item["name"] in NOW_ALIASES:
            item["attrs"].append(HIDDEN)
    with tempfile.NamedTemporaryFile("w", suffix=".json") as baseline:
        baseline.write(json.dumps(crate))
        baseline.flush()
        words = [tool, "semver-checks", "--release-type=minor"]
        words += [f"--baseline-rustdoc={baseline.name}", f"--current-rustdoc={current}"]
        done = subprocess.run(words, check=False, capture_output=True, text=True)
    return done.stdout + done.stderr if done.returncode != 0 else None


releases = sorted({RELEASE, RELEASE_WITH_HIDDEN_ITEMS})
match sys.argv[1:]:
    case ["current"]:
        for release in releases:
            document_release(release)
        lints = "-D warnings -A rustdoc::private_intra_doc_links"
        document(ROOT, WORK / "current", lints)
    case ["compare", tool, *crates]:
        files = [file for release in releases for file in sorted(document_release(release).glob("*.json"))]
        files = [file for file in files if (file.stem in crates if crates else not SKIPPED.fullmatch(file.stem))]
        assert files, "the release has no such crate"
        if not (WORK / "current").exists():
            sys.exit("Run `rust_api.py current` first.")
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            reports = list(pool.map(lambda file: compare(tool, file), files))
        for file, report in zip(files, reports):
            print(f"{file.parent.name.partition('-')[0]} API of {file.stem}: {report or 'holds'}")
        sys.exit(any(reports))
    case _:
        sys.exit(__doc__)
