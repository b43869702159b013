"""Measures the programs in target/debug, and replaces request_costs.json with the counts."""

import json
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support.processes import scope

from common.request_costs import RECORD, compiler, measure

if __name__ == "__main__":
    with scope():
        RECORD.write_text(json.dumps({"compiler": compiler(), "costs": measure()}, indent=2) + "\n")
