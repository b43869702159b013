"""Checks that the links in Markdown pages lead to existing files and headings."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

BLOCK = re.compile(r"^```.*?^```$", re.MULTILINE | re.DOTALL)
LINK = re.compile(r'\]\((?!https?:)([^)# ]*)#?([^) ]*)(?: "[^"]*")?\)')
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)


def broken(page: pathlib.Path) -> Iterator[str]:
    """Yields a message for each broken link."""
    for file, heading in LINK.findall(BLOCK.sub("", page.read_text())):
        target = page.parent / file if file else page
        if not target.exists():
            yield f"links {file}, which does not exist"
        elif heading and heading not in headings(target):
            yield f"links {file}#{heading}, a heading that does not exist"


def linked_pages(page: pathlib.Path) -> set[pathlib.Path]:
    files = (file for file, _ in LINK.findall(BLOCK.sub("", page.read_text())))
    return {(page.parent / file).resolve() for file in files if file.endswith(".md")}


def headings(page: pathlib.Path) -> set[str]:
    """Returns the anchors of a page as GitHub forms them: lower case, hyphens for spaces, and no punctuation."""
    found = HEADING.findall(BLOCK.sub("", page.read_text()))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in found}
