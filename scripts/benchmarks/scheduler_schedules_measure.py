"""Measures the CPU usage of an idle scheduler cluster, first without schedules and then with many.

With --due, all schedules are then made due at the same time, to measure how long the runs take to start and to end.

The exit status is 1 if the schedules raise the total CPU usage of the idle processes by 1 % of a CPU or more.
"""

import argparse
import re
import sys
import time
from typing import Any

from scheduler.server import Scheduler
from support.process_tree import descendants

# The time that the cluster gets to finish its work before it counts as idle.
SETTLE_SECONDS = 5
DUE_IN_SECONDS = 15
DUE_SECONDS_MAX = 1800


def idle_percent(scheduler: Scheduler, seconds: float, label: str) -> float:
    """Prints and returns the CPU usage of all processes, in percent of one CPU."""
    time.sleep(SETTLE_SECONDS)
    pids = [scheduler.process.pid, *descendants(scheduler.process.pid)]

    def cpu_nanoseconds(pid: int) -> int:
        # This is the ID that clock_getcpuclockid(3) returns on Linux. The clock includes threads that have ended.
        return time.clock_gettime_ns(~pid << 3 | 2)

    before = {pid: cpu_nanoseconds(pid) for pid in pids}
    time.sleep(seconds)
    shares = [(cpu_nanoseconds(pid) - before[pid]) / seconds / 1e7 for pid in pids]
    print(f"{label}: {sum(shares):.2f} % of a CPU in all processes, {max(shares):.2f} % in the busiest")
    return sum(shares)


def apply(scheduler: Scheduler, times: list[float]) -> None:
    """Stores one job and one daily schedule for each time."""
    file: dict[str, dict[str, Any]] = {"jobs": {}, "schedules": {}}
    for number, at in enumerate(times):
        name = f"job-{number}"
        file["jobs"][name] = {"program": "true", "interpreter": "sh"}
        file["schedules"][name] = {"cron": time.strftime("%S %M %H * * *", time.gmtime(at)), "jobs": [name]}
    began = time.monotonic()
    status, reply = scheduler.json("PUT", "/api/v1/definitions/many", file)
    assert status == 200, reply
    print(f"applied {len(reply['changes'])} changes in {time.monotonic() - began:.2f} s")


def metric(scheduler: Scheduler, pattern: str) -> int:
    _, text = scheduler.ask("GET", "/metrics", at=scheduler.nodes[0])
    return next(int(line.split()[-1]) for line in text.splitlines() if re.match(pattern, line))


def run_all_at_once(scheduler: Scheduler, count: int) -> None:
    due = int(time.time()) + DUE_IN_SECONDS
    apply(scheduler, [due] * count)
    for stage, family in [("started", "scheduler_occurrences_total"), ("ended", "scheduler_jobs")]:
        while (found := metric(scheduler, f'{family}.*"{stage}"')) < count:
            assert time.time() < due + DUE_SECONDS_MAX, f"only {found} runs have {stage}"
            time.sleep(0.1)
        term = metric(scheduler, "scheduler_term")
        print(f"{found} runs had {stage} after {time.time() - due:.1f} s, in Raft term {term}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the path of scheduler, which must be the first argument")
    parser.add_argument("--count", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--due", action="store_true")
    options = parser.parse_args()
    with Scheduler() as scheduler:
        without = idle_percent(scheduler, options.seconds, "no schedules")
        apply(scheduler, [time.time() + 3600 + number for number in range(options.count)])
        added = idle_percent(scheduler, options.seconds, f"{options.count} schedules") - without
        if options.due:
            run_all_at_once(scheduler, options.count)
    return int(added >= 1)


if __name__ == "__main__":
    sys.exit(main())
