"""Tests that failures and interruptions are reported, and that `apply` refuses a second copy of a crontab."""

import re

import pytest
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import LEAP_DAY
from scheduler.single import Single


def test_each_failed_attempt_has_one_plain_line_even_after_a_restart():
    with Single() as node:
        node.serve().apply('job.dump = { command = "echo no space >&2; exit 3", retries = 1, retry-delay = "10ms" }')
        node.attempt("run", "--wait", "dump")
        stop(node.processes[1])
        log = node.processes[1].logged()
        assert len(re.findall(r"Z warn  job mine:dump \S+ failed: exit status 3.*no space\n", log)) == 2
        assert "payload" not in log and "container" not in log
        node.serve().submit("true", "--wait")
        assert "dump" not in node.processes[1].logged()


def test_an_interrupted_job_is_a_problem_until_its_next_run():
    with Single("--drain-timeout=1s") as node:
        node.serve().apply('job.dump = { command = "test -e began || { touch began; sleep 600; }", directory = "~" }')
        node.run("run", "dump")
        first = node.processes[1]
        until(lambda: (node.home / "began").exists() and "started" in first.logged(), "the job")
        stop(first)
        node.serve().run("result", "--wait", "dump")
        assert "was interrupted" in first.logged() + node.processes[1].logged()
        assert re.search(r"mine:dump \S+ was interrupted", node.attempt("status", "--check").stdout)
        node.run("run", "--wait", "dump")
        node.run("status", "--check")


@pytest.mark.extended
def test_a_stop_waits_for_a_handwritten_job_but_not_for_an_imported_one():
    with Single() as node:
        node.serve().apply(node.run("import-crontab", "-", text=f"{LEAP_DAY} sleep 600"))
        node.run("run", "mine")
        job = node.submit("sleep 14")
        until(lambda: node.run("list").count("running") == 2, "both jobs")
        node.processes[1].terminate()
        assert node.processes[1].wait(WAIT_SECONDS_MAX) == 0
        ended = node.serve().query(f"jobs/{job}")
        assert (ended["state"], ended["attempt"]) == ("finished", 1)


def test_apply_refuses_a_crontab_whose_former_host_is_gone():
    def apply(host, crontab, *options, status=0):
        jobs = node.run("import-crontab", f"--host={host}", "--user=ann", "-", text=crontab)
        return node.run("apply", "-", *options, text=jobs, status=status)

    with Single("--label=host=old") as node:
        node.serve().submit("true", "--wait")
        apply("old", "@yearly true")
        apply("new", "@yearly true", "--dry-run")
        stop(node.processes[1])
        node.options = ["--label=host=new"]
        node.serve()
        for crontab in ["@yearly true", "@yearly true edited\n@yearly date"]:
            assert "--name ann-old" in apply("new", crontab, status=2)
        apply("new", "@yearly date", "--dry-run")
        apply("new", "@yearly true", "--name=ann-old")
        # The stored name keeps its former host, so each later import needs the option too.
        assert "--name ann-old" in apply("new", "@yearly true", status=2)
        apply("new", "@yearly true", "--name=bob-new", "--dry-run")
