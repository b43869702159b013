"""The functions, results and queued tasks of faas, in its log and in a shared store, and those of an application."""

import base64
import contextlib
import hashlib
import json
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

import dill
from support.programs import DHT, FAAS, ROOT
from support.waiting import until

from stored_data.programs import FLUSH_SECONDS, ask, run, serving

APPLICATION = """
import ringwise

app = ringwise.App("shop")

@app.task(retry_on=OSError, timeout=300)
def total(prices, *, discount=0):
    return sum(prices) - discount
"""
# Both schedules have the result 42. The second one waits in a queue, unless a worker has its label.
SCHEDULES = """
app.add_periodic_task(0.5, total, [[40, 2]], name="often")
app.add_periodic_task("* * * * * *", total, [[50]], {"discount": 8}, name="labelled", options={"queue": "night"})
"""
DECLARED = """
from ringwise.schedules import clocked, crontab
import datetime

app.add_periodic_task("@yearly", total, [[1]], name="paused")
app.add_periodic_task(clocked(datetime.datetime.fromtimestamp(10**9, datetime.UTC)), total, [[42]], name="once")
"""
# The fields of all schedules, except for the one that depends on the current time.
LISTING = "[{name: str(value) for name, value in vars(each).items() if name != 'next_run_at'} for each in app.schedules.all()]"
TOKEN = "the-token-of-the-application"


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


@contextlib.contextmanager
def application(folder, source=APPLICATION, is_shared=False):
    """Serves the store in `folder`. Yields functions that start a worker, evaluate code in a client, and list tasks."""
    with tempfile.TemporaryDirectory() as home, faas_store(folder, is_shared) as store:
        Path(home, "shop.py").write_text(source)
        tokens = Path(home, "tokens")
        tokens.touch(0o600)
        tokens.write_text(TOKEN)
        options = ["--port", "0", "--mode", "push", "--store", store, "--auth-file", tokens]
        with serving(FAAS, "serve", *options, kill=True) as ready:
            env = ["env", f"PYTHONPATH={ROOT}/systems/faas/client/src", "PYTHONDONTWRITEBYTECODE=1"]
            env += [f"RINGWISE_URL=http://{ready['http']}", f"RINGWISE_TOKEN={TOKEN}"]

            def worker(*more):
                options = ["--app", "shop", "--auth-file", tokens, "--python", sys.executable, *more]
                return serving(*env, FAAS, "worker", "1", ready["dispatch"], *options, cwd=home)

            def evaluate(code):
                program = f"import json; from shop import app, total; print(json.dumps({code}))"
                return json.loads(run(*env, sys.executable, "-c", program, cwd=home))

            def tasks(state):
                found = ask(ready["http"], f"/tasks?state={state}", headers={"Authorization": f"Bearer {TOKEN}"})
                return [task["task_id"] for task in found["tasks"]]

            yield worker, evaluate, tasks


def write_application(folder):
    """Leaves a task that has completed, and a task that was submitted while no worker was running."""
    with application(folder) as (worker, evaluate, _):
        with worker():
            completed = evaluate("total.delay([1, 2]).id")
            assert evaluate(f"app.result({completed!r}).get()") == 3
        queued = evaluate("total.delay([20, 30], discount=8).id")
    return {"COMPLETED": {completed: 3}, "QUEUED": {queued: 42}}


def write_periodic(folder):
    """Leaves completed occurrences of an interval, and queued occurrences of a cron expression."""
    with application(folder, APPLICATION + SCHEDULES) as (worker, _, tasks):
        with worker():
            until(lambda: tasks("COMPLETED") and tasks("QUEUED"), "an occurrence of each schedule")
        time.sleep(FLUSH_SECONDS)
        return {state: dict.fromkeys(tasks(state), 42) for state in ("COMPLETED", "QUEUED")}


def read_application(where, facts):
    with application(where) as (worker, evaluate, _):
        states = {task: state for state in facts for task in facts[state]}
        wrong = [task for task in states if not evaluate(f"app.result({task!r}).state == {states[task]!r}")]
        with worker("--label", "night"):
            results = facts["COMPLETED"] | facts["QUEUED"]
            return wrong + [task for task in results if evaluate(f"app.result({task!r}).get()") != results[task]]


def write_schedules(folder, is_shared):
    """Leaves a paused schedule, one that has had its only run, and one that a client has added and that has never run."""
    with application(folder, APPLICATION + DECLARED, is_shared) as (worker, evaluate, tasks):
        with worker():
            until(lambda: tasks("COMPLETED") and len(evaluate(LISTING)) == 2, "the schedules")
        for change in [
            "update('paused', enabled=False, schedule='0 3 * * *', timezone='Asia/Tokyo')",
            "set('Import für ada', 1, total, [[50]], {'discount': 8}, priority=3)",
            "set('deleted', 1, total)",
            "delete('deleted')",
        ]:
            evaluate(f"bool(app.schedules.{change})")
        return {"schedules": evaluate(LISTING)}


def read_schedules(where, facts, is_shared):
    with application(where, APPLICATION + DECLARED, is_shared) as (worker, evaluate, _):
        found = evaluate(LISTING)
        wrong = [] if len(found) == len(facts["schedules"]) else ["the number of schedules"]
        wrong += [old["name"] for old, new in zip(facts["schedules"], found) if not old.items() <= new.items()]
        if evaluate("[each.name for each in app.schedules.all() if each.next_run_at]") != ["Import für ada"]:
            wrong.append("the next runs")
        with worker():
            task = until(lambda: evaluate("app.schedules.get('Import für ada').last_task_id"), "a run")
            return wrong + ([] if evaluate(f"app.result({task!r}).get()") == 42 else [task])


ARCHIVES = {
    "faas-schedules": (partial(write_schedules, is_shared=False), partial(read_schedules, is_shared=False)),
    "faas-schedules-shared": (partial(write_schedules, is_shared=True), partial(read_schedules, is_shared=True)),
    "faas-app": (write_application, read_application),
    "faas-periodic": (write_periodic, read_application),
    "faas": (partial(write, is_shared=False), partial(read, is_shared=False)),
    "faas-shared": (partial(write, is_shared=True), partial(read, is_shared=True)),
}
