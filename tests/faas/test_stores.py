"""Runs the tests of faas with each store.

faas_stores.py PROGRAM           the REST tests, with Redis and with dht
faas_stores.py PROGRAM --full    the REST, worker and client tests, with the log store, Redis and dht
"""

import os
import subprocess
import sys
from pathlib import Path

from support.programs import FAAS

from faas.stores import STORES


def passes(script, store):
    print(f"{script} with {store}", flush=True)
    command = [sys.executable, Path(__file__).with_name(script), FAAS]
    return subprocess.call(command, env={**os.environ, "RINGWISE_FAAS_STORE": store}) == 0


def main():
    is_full = "--full" in sys.argv
    scripts = ["faas_rest.py", "faas_whole.py", "faas_client.py"] if is_full else ["faas_rest.py"]
    stores = STORES if is_full else ("redis", "dht")
    if failed := [f"{script} with {store}" for store in stores for script in scripts if not passes(script, store)]:
        sys.exit(f"FAILED: {', '.join(failed)}")


if __name__ == "__main__":
    main()
