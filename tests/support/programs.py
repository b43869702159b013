"""The paths of the programs under test. RINGWISE_PROGRAMS names their directory, which is target/debug by default."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = Path(os.environ.get("RINGWISE_PROGRAMS") or ROOT / "target/debug").absolute()

BALANCER = str(PROGRAMS / "balancer")
DHT = str(PROGRAMS / "dht")
FAAS = str(PROGRAMS / "faas")
LOADGEN = str(PROGRAMS / "loadgen")
SCHEDULER = str(PROGRAMS / "scheduler")
WAVES = str(PROGRAMS / "waves")
EXAMPLES = PROGRAMS / "examples"
