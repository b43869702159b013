"""The rows of the simulator: seeds of one key-value test, beside turmoil. The program is scripts/sim_bench."""

import subprocess
import time
from functools import partial

from benchmarks.clients import output_of
from benchmarks.loads import rates
from benchmarks.ratios import Sample
from benchmarks.setups import Setup, Special
from benchmarks.testbed import CpuTimer, Server, Testbed, log_end

# Each batch runs the same seeds, which are enough to include the different delays that Ringwise draws for each seed.
SEEDS_PER_BATCH = 50
# turmoil's cost grows with virtual time, and ours with events. Each case therefore has another longest pause, in ms.
CASES = {"busy": ("clients that never pause", 0), "paced": ("clients that pause for up to 20 ms", 20)}


def start(bed: Testbed, name: str) -> Server:
    command = [f"{bed.tools['sim_bench']}/sim_bench", name.lower()]
    return Server([bed.spawn(command, bed.cpus, stdin=subprocess.PIPE, stdout=subprocess.PIPE)], 0)


def seeds(bed: Testbed, server: Server, pause_millis_max: int) -> Sample:
    [process] = server.processes
    timer, began, count = CpuTimer(server), time.monotonic(), 0
    while not count or time.monotonic() < began + bed.seconds:
        print(SEEDS_PER_BATCH, pause_millis_max, file=process.stdin, flush=True)
        assert output_of(process).readline() == "done\n", log_end(process)
        count += SEEDS_PER_BATCH
    return rates(count, time.monotonic() - began, timer.seconds())


ROWS = [
    Special(
        f"library-simulator-{case}",
        f"seeds of a key-value test with {title}",
        partial(seeds, pause_millis_max=pause),
        "",
    )
    for case, (title, pause) in CASES.items()
]
SETUPS = [Setup("one core", ["Ringwise", "turmoil"], start, ROWS, has_one_core=True, tools="sim_bench")]
