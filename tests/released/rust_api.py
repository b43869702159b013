#!/usr/bin/env python3
"""Checks that the library crates still have the API of the latest release.

    rust_api.py current                     documents the working tree; fails if rustdoc prints a warning
    rust_api.py check                       compares the result of `current` with rust_api.txt
    rust_api.py compare TOOL [CRATE ...]    documents the releases, and compares the result of `current` with them
    rust_api.py record                      documents RELEASE, and writes its API to rust_api.txt

TOOL is the path of cargo-semver-checks.
"""

import concurrent.futures
import gc
import sys
from pathlib import Path

from rust import listing, semver
from rust.boundary import is_internal
from rust.document import current_folder, document_current, document_release

RELEASE = "500e730c"
# The last release whose hidden items are public.
RELEASE_WITH_HIDDEN_ITEMS = "3780d8d"
LISTING = Path(__file__).with_suffix(".txt")
HEADER = f"# The Rust API of release {RELEASE}, written by `rust_api.py record`. rust/listing.py explains the format.\n"


def check() -> None:
    promised = listing.parse(LISTING.read_text())
    messages = list(listing.broken(promised, current_folder()))
    for message in messages:
        print(f"BROKEN  {message}")
    if messages:
        sys.exit(
            f"Restore these items. If a change cannot break any user, such as a looser bound, edit {LISTING.name}."
        )
    print(f"holds  the API of the {len(promised)} items of release {RELEASE}")


def record() -> None:
    # An item stays promised if a later release hides it, so each listing builds on the previous one.
    if LISTING.exists():
        earlier = listing.parse(LISTING.read_text())
    else:
        earlier = listing.record(document_release(RELEASE_WITH_HIDDEN_ITEMS), None)
    folder = document_release(RELEASE)
    for message in listing.broken(earlier, folder):
        print(f"changed  {message}")
    LISTING.write_text(HEADER + listing.to_text(listing.record(folder, earlier)))


def compare(tool: str, crates: list[str]) -> None:
    current = current_folder()
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        reports = {
            f"{release} API of {file.stem}": pool.submit(
                semver.compare, tool, file, current / file.name, release == RELEASE_WITH_HIDDEN_ITEMS
            )
            for release in (RELEASE_WITH_HIDDEN_ITEMS, RELEASE)
            for file in sorted(document_release(release).glob("*.json"))
            # `serve` consists of re-exports from other crates, which the tool cannot see.
            if (file.stem in crates if crates else not is_internal(file.stem) and file.stem != "serve")
        }
    if not reports:
        sys.exit("The releases have no such crate.")
    for title, report in reports.items():
        print(f"{title}: {report.result() or 'holds'}")
    sys.exit(any(report.result() for report in reports.values()))


# The JSON consists of millions of objects without cycles. Searching them for garbage would take most of the time.
gc.disable()
match sys.argv[1:]:
    case ["current"]:
        document_current()
    case ["check"]:
        check()
    case ["compare", tool, *crates]:
        compare(tool, crates)
    case ["record"]:
        record()
    case _:
        sys.exit(__doc__)
