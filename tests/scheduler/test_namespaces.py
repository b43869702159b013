"""Five nodes in five network namespaces, two of them cut off under load for at least 4 seconds (60 with
`--full`): what each side answers meanwhile, and what is left afterwards of every job that was acknowledged.

Needs root and `ip` (iproute2). It runs in a network namespace of its own, so that nothing of it is seen outside.
"""

import collections
import json
import random
import subprocess
import threading
import time

import pytest

from support.namespaces import host, inside
from scheduler.spaces import ALL, NODES, PORT, ask, judge, leader
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

pytestmark = pytest.mark.usefixtures("own_network")

CUT_OFF = (1, 2)


def within(node, path, value, key):
    """The same asked from within the node's own namespace: the only place where a node that is cut off is heard."""
    words = [*inside(node), "curl", "-s", "-m", str(WAIT_SECONDS_MAX), "-w", "\n%{http_code}", "-XPOST"]
    words += ["-H", f"Idempotency-Key: {key}", "-d", json.dumps(value), f"http://{host(node)}:{PORT}{path}"]
    *body, status = subprocess.run(words, capture_output=True, text=True, timeout=2 * WAIT_SECONDS_MAX).stdout.split("\n")
    return int(status or 0), "\n".join(body)


def test_the_majority_goes_on_during_a_partition_and_no_job_is_lost(spaces, full):
    acknowledged, answers, over = {}, collections.Counter(), threading.Event()

    def load(number):
        count = 0
        while not over.is_set():
            count += 1
            key, node = f"{number}-{count}", random.randint(1, NODES)
            program = {"program": "echo $JOB_ID $ATTEMPT", "interpreter": "sh"}
            side = "cut off" if node in CUT_OFF else "majority"
            sent = phase[0]
            try:
                status, answer = ask(node, "POST", "/api/v1/jobs", program, key, timeout=6)
            except (OSError, ValueError):
                status, answer = "no answer", None
            answers[f"{sent}, {side}: {status}"] += 1
            if status == 201:
                acknowledged[answer["id"]] = key
            time.sleep(0.02)

    phase = ["before"]
    threads = [threading.Thread(target=load, args=(number,), daemon=True) for number in range(4)]
    for thread in threads:
        thread.start()
    try:
        until(lambda: len(acknowledged) >= 40, "jobs before the cut")
        first = leader(ALL)
        for node in CUT_OFF:
            spaces.cut(node)
        phase[0] = "cut"
        until(lambda: leader([3, 4, 5]) not in (None, *CUT_OFF), "a leader of the majority")
        print(f"the leader was node {first}")
        # The partition outlasts the leases of the nodes that are cut off.
        time.sleep(60 if full else 4)
        refused = within(CUT_OFF[0], "/api/v1/jobs", {"program": "x"}, "refused")
        assert refused[0] == 503 and "majority" in refused[1], refused
        until(lambda: answers["cut, majority: 201"] > 0, "a job that the majority acknowledges")
        for node in CUT_OFF:
            spaces.reconnect(node)
        phase[0] = "after"
        until(lambda: ask(CUT_OFF[0], "POST", "/api/v1/jobs", {"program": "x"}, "healed")[0] == 201, "healed")
        until(lambda: min(answers["after, cut off: 201"], answers["after, majority: 201"]) >= 15, "jobs after the cut")
    finally:
        over.set()
        for thread in threads:
            thread.join()
    for line in sorted(answers):
        print(f"  {line}: {answers[line]}")
    judge(acknowledged)
    print(f"{len(acknowledged)} acknowledged jobs, each with one end")
