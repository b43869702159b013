"""The rows of faas, and the Celery workers that the rows of dht also use."""

import base64
import math
import os
import pickle
import secrets
import time
from functools import partial
from typing import Any

from support.processes import Process
from support.programs import ROOT
from support.waiting import until

from benchmarks.clients import Http, run_jobs
from benchmarks.loads import rates, throughput
from benchmarks.ratios import MILLISECONDS, PER_CPU_SECOND, PER_TOTAL_CPU_SECOND, Sample
from benchmarks.servers import store
from benchmarks.setups import Setup, Slow, Special
from benchmarks.testbed import Server, Testbed, announced, ask
from benchmarks.tools import HERE

TASK_PROCESSES = 2
TOKEN = secrets.token_hex()
MODES = {"faas with local workers": "local", "faas in pull mode": "pull", "faas in push mode": "push"}


def task_client(bed: Testbed, server: Server, mode: str, count: int) -> list[Any]:
    return [f"{bed.tools['Celery']}/bin/python3", "-B", HERE / "task_client.py", server.url(), mode, count]


def celery_worker(bed: Testbed, broker: Server) -> Process:
    command = task_client(bed, broker, "worker", TASK_PROCESSES)
    return bed.spawn(command, bed.cpus, env=os.environ | {"PYTHONWARNINGS": "ignore"})


def await_celery(broker: Server) -> None:
    until(lambda: b"blocked_clients:1" in ask(broker.address, "INFO", "clients"), "Celery's worker")


def task_service(bed: Testbed, name: str, shares_store: bool = False) -> Server:
    """Starts faas or Celery. The measured CPU time includes the workers, and Redis if it is used."""
    if name == "Celery":
        redis = store(bed, "Redis")
        redis.processes.append(celery_worker(bed, redis))
        await_celery(redis)
        return redis
    port = bed.port()
    # The workers use the same interpreter and packages as the client.
    command: list[object] = ["env", f"PATH={bed.tools['Celery']}/bin:{os.environ['PATH']}", bed.tools["faas"]]
    command += ["serve", "--port", port, "--workers", TASK_PROCESSES]
    if not shares_store:
        return Server([bed.serve(command, port)], port, "http")
    redis = store(bed, "Redis")
    return Server([bed.serve([*command, "--store", redis.url()], port), *redis.processes], port, "http")


def tasks(bed: Testbed, server: Server, mode: str = "batch") -> Sample:
    # faas gets a larger batch of tasks than Celery, so that both batches take a similar time.
    typical_rate = 300 if mode == "single" else 20_000 if server.scheme == "http" else 1000
    count = math.ceil(typical_rate * bed.seconds)
    command = task_client(bed, server, mode, count)
    seconds, cpu_seconds = run_jobs(bed, server, command, PYTHONPATH=str(ROOT / "systems/faas/client/src"))
    return rates(count, seconds, cpu_seconds) if mode == "batch" else {MILLISECONDS: seconds * 1000}


def app_variables(server: Server) -> dict[str, str]:
    path = f"{HERE}:{ROOT}/systems/faas/client/src"
    return {"TASKS_URL": server.url(), "RINGWISE_TOKEN": TOKEN, "PYTHONPATH": path, "PYTHONDONTWRITEBYTECODE": "1"}


def app_service(bed: Testbed, name: str, is_durable: bool) -> Server:
    """Starts a broker and an application's worker. Either both brokers fsync before they reply, or neither does."""
    python = f"{bed.tools['Celery']}/bin/python3"
    if name == "Celery":
        server = store(bed, "Redis", "sync" if is_durable else None)
        worker = [python, "-W", "ignore", HERE / "app_client.py", "worker", TASK_PROCESSES]
    else:
        port, dispatch_port, faas = bed.port(), bed.port(), bed.tools["faas"]
        command = [faas, "serve", "--port", port, "--mode", "push", "--dispatch-port", dispatch_port]
        command += ["--auth-file", "tokens", "--store", "log" if is_durable else "memory"]
        server = Server([bed.serve(command, port, {"tokens": TOKEN})], port, "http")
        worker = [faas, "worker", "--push", TASK_PROCESSES, f"127.0.0.1:{dispatch_port}", "--app", "app_client"]
        worker += ["--auth-file", "tokens", "--python", python]
    variables = map("=".join, app_variables(server).items())
    server.processes.append(bed.serve(["env", *variables, *worker], files={"tokens": TOKEN}))
    # A worker that is still starting would take CPU time from the other contestant.
    if name == "Celery":
        await_celery(server)
    else:
        announced(server.processes[-1], "READY")
    return server


def app_tasks(bed: Testbed, server: Server) -> Sample:
    count = math.ceil(1000 * bed.seconds)
    command = [f"{bed.tools['Celery']}/bin/python3", HERE / "app_client.py", "submit", count]
    return rates(count, *run_jobs(bed, server, command, **app_variables(server)))


def large_results(bed: Testbed, server: Server) -> Sample:
    count = math.ceil(100 * bed.seconds)
    command = [f"{bed.tools['Celery']}/bin/python3", HERE / "app_client.py", "large", count]
    client_seconds, cpu_seconds = run_jobs(bed, server, command, **app_variables(server))
    return {PER_CPU_SECOND: count / cpu_seconds, PER_TOTAL_CPU_SECOND: count / (cpu_seconds + client_seconds)}


def payload(value: object) -> str:
    return base64.b64encode(pickle.dumps(value, protocol=2)).decode()


def with_workers(bed: Testbed, name: str, workers: int = TASK_PROCESSES) -> Server:
    """Starts faas in one of MODES, with one slot on each worker, and registers `time.sleep`."""
    port, dispatch_port, faas, mode = bed.port(), bed.port(), bed.tools["faas"], MODES[name]
    options = ["--workers", workers] if mode == "local" else ["--mode", mode, "--dispatch-port", dispatch_port]
    processes = [bed.serve([faas, "serve", "--port", port, *options], port)]
    if mode != "local":
        processes += [bed.serve([faas, "worker", f"--{mode}", 1, f"127.0.0.1:{dispatch_port}"]) for _ in range(workers)]
    for process in processes:
        announced(process, "READY")
    function = {"name": "sleep", "payload": payload(time.sleep)}
    identifier = Http(("127.0.0.1", port)).json("POST", "/register_function", function)["function_id"]
    return Server(processes, port, "faas", path=f"/{identifier}")


def sleeps(bed: Testbed, server: Server, milliseconds: int = 10, connections: int = 32) -> Sample:
    """Runs tasks that sleep, in a closed loop. A task counts when its result has arrived."""
    options = f"--timeout 30s --body {payload(((milliseconds / 1000,), {}))}"
    return throughput(bed, server, options, connections, length=10)


SETUPS = [
    Setup("with its log", ["faas", "Celery"], task_service, tools="Redis", rows=[
        Slow("faas-batch", "a batch (Celery sends tasks singly)", tasks, "Celery"),
        Slow("faas-single", "median latency of a single task", partial(tasks, mode="single"), "Celery"),
    ]),
    Setup("on Redis", ["faas", "Celery"], partial(task_service, shares_store=True), tools="Redis", rows=[
        Slow("faas-redis-batch", "a batch (Celery sends tasks singly)", tasks, "Celery"),
    ]),
    Setup("an application, with fsync", ["faas", "Celery"], partial(app_service, is_durable=True), tools="Redis", rows=[
        Slow("faas-app-sync", "both send tasks singly", app_tasks, "Celery"),
        Slow("faas-app-1MB", "results of 1 MB, one at a time", large_results, "Celery"),
    ]),
    Setup("an application, in memory", ["faas", "Celery"], partial(app_service, is_durable=False), tools="Redis", rows=[
        Slow("faas-app-memory", "both send tasks singly", app_tasks, "Celery"),
    ]),
    Setup("with its log", [*MODES], with_workers, [Special("faas-modes", "tasks that sleep for 10 ms", sleeps)]),
]  # fmt: skip
