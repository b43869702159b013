"""Tests schedules on real processes, across the death of the leader and a power cut."""

import datetime
import re
import time

from support.timeouts import QUICK_LEASES
from support.waiting import until

from scheduler.server import Scheduler, kill


def call(scheduler, method, path, value=None):
    """Returns the reply to a request, which is repeated while the cluster has no leader."""
    replies = []

    def is_answered():
        replies.append(scheduler.json(method, f"/api/v1/{path}", value))
        return replies[-1][0] != 503

    until(is_answered, f"a reply to {path}")
    status, reply = replies[-1]
    assert status == 200, (status, reply)
    return reply


def test_each_second_starts_one_run_across_failures():
    with Scheduler(*QUICK_LEASES) as scheduler:
        log = scheduler.home / "ticks"
        log.touch()

        def seconds():
            """Returns the scheduled time of each job. A job that ran several times is counted only once."""
            lines = [line.split() for line in set(log.read_text().split("\n")[:-1])]
            assert all(name == "clock:tick" and at.endswith("+05:45") for name, at, _ in lines), lines
            return sorted(int(datetime.datetime.fromisoformat(at).timestamp()) for _, at, _ in lines)

        def wait_for_new_run():
            now = time.time()
            until(lambda: max(seconds(), default=0) > now, "a new run")

        job = {"program": f"echo $SCHEDULE $SCHEDULED_TIME $JOB_ID >> {log}", "interpreter": "sh", "cpu": 0.1}
        schedule = {"cron": "* * * * * *", "timezone": "Asia/Kathmandu", "overlap": "allow", "missed": "all"}
        file = {"jobs": {"write": job}, "schedules": {"tick": schedule}}
        call(scheduler, "PUT", "definitions/clock", file)
        wait_for_new_run()
        kill(scheduler.leader())
        wait_for_new_run()
        scheduler.settled()
        scheduler.power_cut()
        scheduler.start()
        assert call(scheduler, "PUT", "definitions/clock", file)["changes"] == []
        wait_for_new_run()

        call(scheduler, "POST", "schedules/tick/pause")
        counts = call(scheduler, "GET", "schedules/clock%3Atick")["counts"]
        until(lambda: len(seconds()) >= counts["started"], "all runs")
        found = seconds()
        assert found == list(range(found[0], found[0] + counts["started"])), (found, counts)
        metric = rf'scheduler_occurrences_total.*"started".* {len(found)}\n'
        until(lambda: re.search(metric, scheduler.ask("GET", "/metrics", at=scheduler.nodes[0])[1]), metric)
