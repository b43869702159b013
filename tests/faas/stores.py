"""Lets the tests of faas run with the store that is selected by RINGWISE_FAAS_STORE: `log`, `redis` or `dht`.

With `redis` or `dht`, all tests of a process share one server, and each service gets its own key prefix. Set
RINGWISE_REDIS to use another program instead of redis-server. `dht` must be in the same directory as `faas`.
"""

import atexit
import contextlib
import functools
import os
import tempfile
import uuid
from pathlib import Path

from support.redis_server import Redis

from faas.cluster import Process

STORES = ("log", "redis", "dht")
STORE = os.environ.get("RINGWISE_FAAS_STORE")
assert not STORE or STORE in STORES, f"RINGWISE_FAAS_STORE must be one of {STORES}"
IS_SHARED = STORE in ("redis", "dht")

resources = contextlib.ExitStack()
atexit.register(resources.close)


def new_folder():
    return resources.enter_context(tempfile.TemporaryDirectory(prefix="ringwise-store-"))


@functools.cache
def server_address(faas):
    if STORE == "redis":
        return "{}:{}".format(*resources.enter_context(Redis(os.environ.get("RINGWISE_REDIS"))).resp)
    dht = Process(new_folder(), "dht", Path(faas).with_name("dht"), "serve", "--port", 0)
    return resources.enter_context(dht).keys["resp"]


def replace_store(store, faas):
    """Returns the value of `--store` to use instead of `store`, for the program `faas`.

    `memory` is replaced by a new, empty store. `log:DIR` is replaced by a store that depends only on DIR, so a service
    that restarts with the same DIR finds its data again. Other values are returned unchanged.
    """
    if STORE == "log" and store == "memory":
        return f"log:{new_folder()}"
    if IS_SHARED and (store == "memory" or store.startswith("log:")):
        prefix = uuid.uuid4() if store == "memory" else uuid.uuid5(uuid.NAMESPACE_URL, store)
        return f"redis://{server_address(faas)}?prefix={prefix}"
    return store
