"""Regenerates the pages in docs/reference from the programs in target/debug."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support.processes import scope

from docs.reference import GENERATORS, page, remade

if __name__ == "__main__":
    with scope():
        for name in GENERATORS:
            page(name).write_text(remade(name))
