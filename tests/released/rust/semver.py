"""Compares two versions of a crate with cargo-semver-checks.

The tool is given rustdoc's JSON of both trees, because it would otherwise build each crate twice in a new workspace, without our
lock file.
"""

import json
import subprocess
import tempfile
from pathlib import Path

from .boundary import MESSAGE_TYPES, SERVICES, is_internal
from .items import HIDDEN

# Released structs that are now type aliases, which the tool cannot see. The listing and the crate in `names` check them.
NOW_ALIASES = ("ClientPage", "Dht", "DhtWithSettings", "MemberProcess", "Waves")


def choose_public_items(file: Path, unhide: bool, ignored: tuple[str, ...]) -> str:
    """Returns the crate's JSON with `#[doc(hidden)]` on the items that the tool must skip.

    With `unhide`, the attribute is first removed from all items. It is added to a service's message types and to `ignored` names.
    """
    crate = json.loads(file.read_text())
    for item in crate["index"].values():
        if unhide:
            item["attrs"] = [attribute for attribute in item["attrs"] if attribute != HIDDEN]
        is_message = file.stem in SERVICES and item["name"] in MESSAGE_TYPES and "enum" in item["inner"]
        if is_message or item["name"] in ignored:
            item["attrs"].append(HIDDEN)
    return json.dumps(crate)


def moved_names(file: Path) -> tuple[str, ...]:
    """Returns the names that a crate re-exports from internal crates. The tool cannot see them, but the listing can."""
    uses = (item["inner"].get("use") for item in json.loads(file.read_text())["index"].values())
    return tuple(use["name"] for use in uses if use and is_internal(use["source"]))


def compare(tool: str, released: Path, current: Path, with_hidden: bool) -> str | None:
    """Returns the tool's report if the crate has a breaking change, or None."""
    if not current.exists():
        return "the crate was removed"
    with tempfile.TemporaryDirectory() as folder:
        old = Path(folder, "baseline.json")
        old.write_text(choose_public_items(released, with_hidden, NOW_ALIASES + moved_names(current)))
        new = Path(folder, "current.json")
        new.write_text(choose_public_items(current, True, ()))
        words = [tool, "semver-checks", "--release-type=minor", f"--baseline-rustdoc={old}", f"--current-rustdoc={new}"]
        done = subprocess.run(words, check=False, capture_output=True, text=True)
    return done.stdout + done.stderr if done.returncode != 0 else None
