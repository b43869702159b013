"""Compares the `ringwise` package with `concurrent.futures`, Dask and Celery on the same work.

It reports lines of code, tasks per second and the latency of a single task. The systems run in turn with two workers
each, and the figures are medians of several rounds.

    python _faas_peers.py FAAS_PROGRAM

It needs the package in systems/faas/client, `distributed`, `celery`, `redis` and `packaging`. The script starts
Celery's Redis server itself.
"""

import contextlib
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile

from _faas import Faas
from _redis_server import Redis

TASKS = 1000
LONE = 100
ROUNDS = 3
WAIT_SECONDS_MAX = 300

# The program that a user would write for each system. This script fills in the {placeholders}.
PROGRAMS = {
    "ringwise": """
from ringwise import Client
client = Client("{faas}")
def square(number):
    return number * number
results = list(client.map(square, range({tasks})))
""",
    "concurrent.futures": """
from concurrent.futures import ProcessPoolExecutor
def square(number):
    return number * number
if __name__ == "__main__":
    client = ProcessPoolExecutor(2)
    results = list(client.map(square, range({tasks})))
""",
    "Dask": """
from dask.distributed import Client
def square(number):
    return number * number
if __name__ == "__main__":
    client = Client(n_workers=2, threads_per_worker=1, dashboard_address=None)
    results = client.gather(client.map(square, range({tasks})))
""",
    "Celery": """
import celery
app = celery.Celery("program", broker="{redis}", backend="{redis}")
@app.task
def square(number):
    return number * number
if __name__ == "__main__":
    results = [task.get() for task in [square.delay(number) for number in range({tasks})]]
""",
}
# Appended to each program. It times the same work again with warm workers, and then times single tasks.
MEASURED = """
if __name__ == "__main__":
    import statistics, time
    assert results == [number * number for number in range({tasks})]
    begun = time.perf_counter()
    {again}
    rate = {tasks} / (time.perf_counter() - begun)
    spans = []
    for number in range({lone}):
        begun = time.perf_counter()
        assert {single} == number * number
        spans.append(time.perf_counter() - begun)
    print(rate, statistics.median(spans) * 1000, flush=True)
"""
SINGLE = {"Celery": "square.delay(number).get(interval=0.0005)"}


@contextlib.contextmanager
def celery_worker(folder, options):
    """Starts a worker as Celery's documentation recommends."""
    command = [sys.executable, "-m", "celery", "-A", "program", "worker", "-c", "2", "-l", "ERROR", *options]
    environment = {**os.environ, "C_FORCE_ROOT": "1"}
    with subprocess.Popen(
        command, cwd=folder, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as worker:
        try:
            yield
        finally:
            worker.terminate()


def measure(name, places, tasks=TASKS, lone=LONE, celery_options=(), **variables):
    """Returns the tasks per second, and the latency of a single task in milliseconds."""
    program = PROGRAMS[name].strip() + "\n"
    again = program.splitlines()[-1].strip()
    single = SINGLE.get(name, "client.submit(square, number).result()")
    values = {**places, "tasks": tasks, "lone": lone, "again": again.format(**places, tasks=tasks), "single": single}
    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder, "program.py")
        path.write_text((program + MEASURED).format(**values))
        with celery_worker(folder, celery_options) if name == "Celery" else contextlib.nullcontext():
            done = subprocess.run(
                [sys.executable, path],
                cwd=folder,
                env={**os.environ, **variables},
                check=True,
                capture_output=True,
                text=True,
                timeout=WAIT_SECONDS_MAX,
            )
    rate, lone = done.stdout.split()[-2:]
    return float(rate), float(lone)


def main():
    with Redis() as redis:
        faas = Faas("--workers", "2", mode="local", store="memory", program=sys.argv[1]).start()
        try:
            places = {"faas": faas.base, "redis": f"redis://127.0.0.1:{redis.resp[1]}/0"}
            rounds = [{name: measure(name, places) for name in PROGRAMS} for _ in range(ROUNDS)]
        finally:
            faas.stop()
    print("| | lines | tasks/s | a lone task, ms |\n|---|--:|--:|--:|")
    for name, program in PROGRAMS.items():
        rate, lone = (statistics.median(column) for column in zip(*(each[name] for each in rounds), strict=True))
        print(f"| {name} | {len(program.strip().splitlines())} | {rate:,.0f} | {lone:.2f} |")


if __name__ == "__main__":
    main()
