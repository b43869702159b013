"""The functions, results and queued tasks of faas, in its log and in a shared store."""

import base64
import contextlib
import hashlib
import sys
import time
from functools import partial

import dill
from support.programs import DHT, FAAS

from released.programs import FLUSH_SECONDS, ask, serving


@contextlib.contextmanager
def faas_store(folder, is_shared):
    """Yields the value of `--store` for the data in `folder`. For a shared store, a dht serves that data."""
    if not is_shared:
        yield f"log:{folder}"
        return
    with serving(DHT, "serve", "--port", "0", "--data", folder) as ready:
        yield f"redis://{ready['resp']}"


def write(folder, is_shared):
    pickled = lambda value: base64.b64encode(dill.dumps(value)).decode()
    # A pickled function contains the name of its source file, which must not be a path of this machine.
    triple = lambda x: 3 * x
    triple.__code__ = triple.__code__.replace(co_filename="triple.py")
    options = ["--port", "0", "--workers", "1", "--python", sys.executable]
    options += [] if is_shared else ["--data-memory-max", "0"]
    with (
        faas_store(folder, is_shared) as store,
        serving(FAAS, "serve", "--store", store, *options, kill=True) as ready,
    ):
        at = ready["http"]

        def register(**settings):
            body = {"name": "triple", "payload": pickled(triple), **settings}
            return ask(at, "/register_function", body)["function_id"]

        def submit(function, argument):
            body = {"function_id": function, "payload": pickled(((argument,), {}))}
            return ask(at, "/execute_function", body)["task_id"]

        def result(task):
            answer = ask(at, f"/result/{task}?wait=20")
            assert answer["status"] == "COMPLETED", answer
            return answer["result"]

        function = register()
        results = {task: result(task) for task in [submit(function, n) for n in range(20)]}
        task = submit(function, b"x" * 700_000)
        large = {task: hashlib.sha256(result(task).encode()).hexdigest()}
        queued = [submit(register(queue="without-workers"), 1)]
        time.sleep(FLUSH_SECONDS)
    return {"function": function, "results": results, "large": large, "queued": queued}


def read(where, facts, is_shared):
    with (
        faas_store(where, is_shared) as store,
        serving(FAAS, "serve", "--port", "0", "--store", store, "--workers", "1") as ready,
    ):
        at = ready["http"]
        result = lambda task: ask(at, f"/result/{task}")["result"]
        digest = lambda task: hashlib.sha256(result(task).encode()).hexdigest()
        wrong = [task for task, expected in facts["results"].items() if result(task) != expected]
        wrong += [task for task, expected in facts.get("large", {}).items() if digest(task) != expected]
        wrong += [task for task in facts.get("queued", []) if ask(at, f"/status/{task}")["status"] != "QUEUED"]
        return wrong + list({facts["function"]} - {each["function_id"] for each in ask(at, "/functions")["functions"]})


ARCHIVES = {
    "faas": (partial(write, is_shared=False), partial(read, is_shared=False)),
    "faas-shared": (partial(write, is_shared=True), partial(read, is_shared=True)),
}
