"""Simulates a night of batch jobs on `scheduler` in under a minute, as an unprivileged user.

It runs twenty jobs in Python (with numpy if available), Node and bash. Meanwhile, it stops the leader and one worker
with SIGTERM, and kills another worker. Each job must have exactly one result, and only jobs on the killed worker may be
run again.
"""

import os
import random
import shlex
import shutil
import signal
import subprocess
import tempfile
import time

from support.programs import SCHEDULER
from support.waiting import until

from scheduler.server import Scheduler, kill, outcome

JOBS = 20
MEMLOCK_BYTES = 8 << 20  # the default limit on most systems

NUMPY = "import numpy, sys, time; time.sleep(4); print(numpy.arange(1, {0} + 1).sum())"
PYTHON = "import time; time.sleep(4); print(sum(range({0} + 1)))"
NODE = "#!/usr/bin/env node\nlet n = 0; for (let i = 1; i <= {0}; i++) n += i; setTimeout(() => console.log(n), 4000)"
BASH = "#!/bin/bash\nsleep 4; n=0; for ((i = 1; i <= {0}; i++)); do n=$((n + i)); done; echo $n"


def as_user(folder):
    """Returns a command prefix that runs a program with the default limit on locked memory.

    If this script runs as root, the prefix also switches to a new user. The kernel counts locked memory per user, so
    other processes then do not use up the limit.
    """
    limit = ["prlimit", f"--memlock={MEMLOCK_BYTES}:{MEMLOCK_BYTES}"]
    if os.geteuid() != 0:
        return limit
    user = random.randint(2_000_000, 3_000_000)
    os.chown(folder, user, user)
    # Jobs may run as other users, which must be able to traverse this directory.
    os.chmod(folder, 0o755)
    return [*limit, "setpriv", "--reuid", str(user), "--regid", str(user), "--clear-groups"]


def programs(words):
    """Returns the program of each job, using only the languages that are available to the user."""
    numpy = subprocess.run([*words, "python3", "-c", "import numpy"], capture_output=True, cwd="/", check=False)
    has_numpy = numpy.returncode == 0
    found = [NUMPY if has_numpy else PYTHON, BASH]
    if shutil.which("node"):
        found.append(NODE)
    print(f"numpy: {'yes' if has_numpy else 'not here'}, node: {'yes' if NODE in found else 'not here'}")
    return [found[number % len(found)] for number in range(JOBS)]


def night(scheduler, texts):
    jobs = [scheduler.send(text.format(number), name=f"night-{number}") for number, text in enumerate(texts)]
    until(lambda: sum(scheduler.job(job)["state"] == "running" for job in jobs) >= 6, "six jobs run")
    leader = scheduler.leader()
    busy = []

    def two_are_busy():
        # The `holds` field comes from heartbeats, so it can lag behind the states of the jobs.
        busy[:] = [node for node in scheduler.all_nodes() if node["role"] == "worker" and node["holds"]]
        return len(busy) >= 2

    until(two_are_busy, "two busy workers")
    stopped, killed = busy[0], busy[1]
    kill(leader, signal.SIGTERM)
    time.sleep(1)
    kill(stopped, signal.SIGTERM)
    time.sleep(1)
    kill(killed)

    for number, job in enumerate(jobs):
        ended = scheduler.wait(job)
        assert outcome(ended) == ("finished", f"{number * (number + 1) // 2}\n"), ended
        whats = [event["what"] for event in ended["history"]]
        assert whats.count("finished") == 1, whats
        lost = {event["worker"] for event in ended["history"] if event["what"] == "expired"}
        assert lost <= {killed["id"]}, f"lost by {lost}, though only {killed['id']} was killed: {ended['history']}"
    status, listed = scheduler.json("GET", "/api/v1/jobs")
    assert status == 200 and sorted(job["id"] for job in listed["jobs"]) == sorted(jobs), listed


def main():
    with tempfile.TemporaryDirectory(prefix="scheduler-night-") as folder:
        words = as_user(folder)
        program = shutil.copy(SCHEDULER, folder)
        starter = os.path.join(folder, "start")
        with open(starter, "w") as file:
            file.write(f"#!/bin/sh\ncd {folder}\nexport HOME={folder} TMPDIR={folder}\n")
            file.write(f'exec {shlex.join([*words, program])} "$@"\n')
        os.chmod(starter, 0o755)
        SCHEDULER = starter
        began = time.monotonic()
        # The cluster has two nodes besides the five workers, and all seven vote. It therefore keeps its majority while
        # three nodes are down. Without a majority, the remaining workers would lose their leases.
        with Scheduler(workers=5, data=os.path.join(folder, "data")) as scheduler:
            night(scheduler, programs(words))
        print(f"{JOBS} jobs, each with one result, in {time.monotonic() - began:.0f} s")


main()
