"""Builds this package from its embedded source. See README.md for the layout and the design."""

from __future__ import annotations

import json
import sys
import types

PACKAGE = "ringwise_slot"


def start(source: str) -> None:
    """Reads the settings, executes the modules in `source` and in the settings, and then runs the zygote."""
    line = sys.stdin.buffer.readline()  # No command follows until the zygote has reported that it is ready.
    if not line.endswith(b"\n"):
        return
    config = json.loads(line)
    package = types.ModuleType(PACKAGE)
    package.__path__ = []
    sys.modules[PACKAGE] = package
    for part in (source + config.pop("modules", "")).split("\f")[1:]:
        name, _, text = part.partition("\n")
        module = types.ModuleType(f"{PACKAGE}.{name}")
        module.__package__ = PACKAGE
        sys.modules[module.__name__] = module
        exec(compile(text, f"<{PACKAGE}/{name}.py>", "exec"), module.__dict__)
        setattr(package, name, module)
    sys.modules[f"{PACKAGE}.zygote"].main(config)
