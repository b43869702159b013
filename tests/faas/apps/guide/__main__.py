import importlib
import json
import sys

from .app import PROGRAMS, TOPICS

for topic in TOPICS:
    importlib.import_module(topic)
outcomes = {}
for name, program in PROGRAMS.items():
    try:
        outcomes[name] = {"value": repr(program())}
    except Exception as error:  # noqa: BLE001
        outcomes[name] = {"error": f"{type(error).__name__}: {error}"}
    print(name, outcomes[name], file=sys.stderr, flush=True)
print(json.dumps(outcomes))
