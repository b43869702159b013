"""The row that shows the latency that a closed loop misses (coordinated omission).

The server stalls for 200 ms of every 2 s. loadgen sends at a fixed rate, so one in ten of its requests arrives during a
stall, and the true p99 is 180 ms. redis-benchmark waits for each reply, so it records one slow request per connection.
"""

import csv
import signal
import threading

from benchmarks.clients import finish, run_loadgen, start_benchmark
from benchmarks.loads import latency_ms
from benchmarks.ratios import Sample
from benchmarks.servers import store
from benchmarks.setups import Experiment, Setup
from benchmarks.testbed import Server, Testbed

PERIOD_SECONDS = 2
STALL_SECONDS = 0.2
# redis-benchmark sends about this many requests in one period.
CLOSED_LOOP_REQUESTS = 100_000


def stall(bed: Testbed, server: Server, periods: int = 5) -> Sample:
    periods, is_done = bed.scaled(periods), threading.Event()

    def suspend_periodically() -> None:
        while not is_done.wait(PERIOD_SECONDS - STALL_SECONDS):
            server.processes[0].send_signal(signal.SIGSTOP)
            is_done.wait(STALL_SECONDS)
            server.processes[0].send_signal(signal.SIGCONT)

    suspender = threading.Thread(target=suspend_periodically)
    suspender.start()
    try:
        report, _ = run_loadgen(
            bed, server.url(), f"--mix get=1 -c 20 --rate 1k -d {periods * PERIOD_SECONDS}s".split()
        )
        arguments = f"--csv -c 20 -n {periods * CLOSED_LOOP_REQUESTS} GET key"
        output, _ = finish(start_benchmark(bed, server, arguments, "redis-benchmark"))
    finally:
        is_done.set()
        suspender.join()
    [closed] = csv.DictReader(output.splitlines())
    return {
        "p99 by loadgen, ms": latency_ms(report, "p99"),
        "p99 by redis-benchmark, ms": float(closed["p99_latency_ms"]),
        "maximum by loadgen, ms": latency_ms(report, "max"),
        "maximum by redis-benchmark, ms": float(closed["max_latency_ms"]),
    }


SETUPS = [
    Setup("one core", ["dht"], store, has_one_core=True, rows=[
        Experiment("stall", "stalls of 200 ms every 2 s, with a true p99 of 180 ms", stall, "loadgen redis-benchmark"),
    ]),
]  # fmt: skip
