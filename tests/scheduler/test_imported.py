"""Tests how imported jobs are stopped and reported. test_cron.py compares them with cron."""

import subprocess

import pytest
from support.process_tree import alive
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import LEAP_DAY
from scheduler.single import SENDMAIL, Single
from scheduler.webhooks import receiver

# The defaults that the import of release 0.1.3 wrote.
RELEASED = """soft-limits = true
directory = "~"
env = { SHELL = "/bin/sh", PATH = "/usr/bin:/bin", LOGNAME = "ann", USER = "ann", TMPDIR = "", MAILTO = "ann" }
"""
AWAIT_GATE = "until test -e gate -o ! -e key; do sleep 0.1; done"


@pytest.fixture
def node():
    # A node that stops has about half of this time to store the output of its jobs.
    with Single("--drain-timeout=6s") as single:
        yield single.serve()


def move(node, line, keys=""):
    node.apply(node.run("import-crontab", "-", text=f"{LEAP_DAY} {line}") + "\n" + keys)


def test_a_released_import_outlives_a_crash_and_mails_masked_output(node):
    node.run("secrets", "set", "WORD", text="correct-horse")
    command = f"echo a >&2; touch began; {AWAIT_GATE}; echo $WORD ${{TMPDIR-unset}}"
    node.apply(RELEASED + f"job.a = {{ command = '{command}', secrets = 'WORD' }}")
    node.run("run", "a")
    until((node.home / "began").exists, "the job")
    node.kill(1)
    (node.home / "gate").touch()
    assert node.take_mail().get_content() == "a\n*** unset\n"


def test_cancelling_kills_daemons_that_ignore_sigterm(node):
    move(
        node,
        f"""true; setsid -f sh -c 'trap "" TERM; echo $$ $JOB_ID > a; mv a b; {AWAIT_GATE}'; sleep 99""",
        "grace = 0",
    )
    node.run("run", "mine")
    until((node.home / "b").exists, "the daemon")
    pid, job = (node.home / "b").read_text().split()
    node.run("cancel", job)
    until(lambda: not alive([int(pid)]), "the end of the daemon")


def test_a_job_with_enforced_limits_waits_for_its_background_processes(node):
    move(node, "echo a >&2; setsid -f sh -c 'sleep 1.5; echo b'", "soft-limits = false")
    node.run("run", "--wait", "mine")
    mail = node.take_mail()
    assert mail["Subject"].startswith("Cron <") and mail.get_content() == "a\nb\n"


def test_only_changes_of_state_are_reported(node):
    with receiver() as (url, bodies):
        node.run("webhook", "set", url)
        move(node, "exit $(cat status)")
        for status in [1, 2, 1, 0, 0, 1]:
            (node.home / "status").write_text(str(status))
            node.run("run", "--wait", "mine", status=min(status, 1))
        assert [bodies.get(timeout=WAIT_SECONDS_MAX)["event"] for _ in range(3)] == ["failed", "recovered", "failed"]


def test_output_is_mailed_again_after_sendmail_has_failed(node):
    sendmail = node.home / "sendmail"
    working = sendmail.read_text()
    sendmail.write_text("#!/bin/sh\nexit 75\n")
    move(node, "echo kept; false")
    node.run("run", "--wait", "mine", status=1)
    (node.home / "fixed").write_text(working)
    (node.home / "fixed").chmod(0o755)
    (node.home / "fixed").replace(sendmail)
    assert node.take_mail().get_content() == "kept\n"


def test_a_missing_sendmail_is_no_problem_without_mailto(node):
    (node.home / "sendmail").unlink()
    move(node, "test -e flag && echo done")
    node.run("run", "--wait", "mine", status=1)
    (node.home / "flag").touch()
    node.run("run", "--wait", "mine")
    until(lambda: node.query("webhook")["pending"] == 0, "an empty outbox")
    assert node.status()["problems"] == []


def set_sendmail(node, before="", after=""):
    (node.home / "sendmail").write_text(f"#!/bin/sh\ncd {node.home}\n{before}\n{SENDMAIL}{after}\n")


def start_gated_job(node):
    move(node, f"touch began; {AWAIT_GATE}; echo kept")
    node.run("run", "mine")
    until((node.home / "began").exists, "the job")


def await_output(node):
    (node.home / "gate").touch()
    until(lambda: node.take_mail().get_content() == "kept\n", "the output")


def test_a_run_that_outlives_its_node_retries_its_mail(node):
    set_sendmail(node, before="test $1 = -FCronDaemon && mkdir tried && exit 75")
    start_gated_job(node)
    node.processes[1].terminate()
    node.processes[1].wait(WAIT_SECONDS_MAX)
    await_output(node)


def test_a_late_failure_of_sendmail_is_logged_and_retried(node):
    set_sendmail(node, before=f"{AWAIT_GATE}; mkdir tried && exit 75")
    move(node, "echo kept")
    node.run("run", "--wait", "mine")
    await_output(node)
    until(lambda: "sendmail failed with status 75" in (node.home / "log-0").read_text(), "the warning")


def test_an_unknown_recipient_is_reported_and_the_others_get_one_mail(node):
    set_sendmail(node, after="exit 67")
    move(node, "echo once", 'env.MAILTO = "ann,unknown"')
    node.run("run", "--wait", "mine")
    until(lambda: node.status()["problems"], "the problem")
    assert len(list(node.home.glob("sendmail.mail.*"))) == 1


@pytest.mark.root
def test_the_leader_mails_for_a_user_who_cannot_run_sendmail(node):
    move(node, "echo kept", 'user = "nobody"')
    node.run("run", "--wait", "mine")
    await_output(node)


def test_a_script_appears_neither_in_the_process_list_nor_in_the_subject(node):
    (node.home / "a.sh").write_text("true\nWORD=correct-horse\ncat /proc/$$/cmdline; echo\n")
    node.apply(RELEASED + 'job.a = { file = "a.sh", interpreter = "sh" }')
    node.run("run", "--wait", "a")
    assert "correct-horse" not in node.take_mail().as_string()


def test_mail_to_the_owner_counts_as_a_notification(node):
    move(node, "true")
    assert "Nobody is notified" not in node.run("status")
    with Single("--sendmail=./missing") as other:
        move(other.serve(), "true")
        assert "Nobody is notified" in other.run("status")


def test_a_default_mailbox_gets_the_changes_of_a_job_that_prints(node):
    node.run("webhook", "set", "mailto:bob")
    move(node, "echo done; ! mkdir tried 2>/dev/null", 'env.MAILTO = "ann"')
    for status, change in [(1, "failed"), (0, "works again")]:
        node.run("run", "--wait", "mine", status=status)
        mails = {mail["To"]: mail.get_content() for mail in [node.take_mail(), node.take_mail()]}
        assert mails["ann"] == "done\n" and change in mails["bob"]


def test_a_lost_run_keeps_its_output_and_cancel_prints_how_to_stop_it(node):
    move(node, "echo $$; sleep 600")
    run = node.run("run", "mine")
    pid = until(lambda: node.run("logs", run), "the output")
    node.processes[1].terminate()
    node.processes[1].wait(WAIT_SECONDS_MAX)
    assert node.serve().run("logs", run) == pid and alive([int(pid)])
    (command,) = {node.run("cancel", name, status=1).split("or root: ")[1] for name in [run, "echo"]}
    subprocess.run(command, shell=True, check=True)
    until(lambda: not alive([int(pid)]), "the end of the job")
    until(lambda: node.take_mail().get_content().startswith(pid), "the mailed output")


def test_the_import_warns_of_an_unknown_user(node):
    warnings = node.attempt("import-crontab", "--system", "-", text="@daily root a\n@daily stranger b\n").stderr
    assert "(line 2): this machine has no user stranger" in warnings and "no user root" not in warnings


def test_a_failure_is_no_problem_while_all_schedules_of_the_job_are_paused(node):
    node.apply(f'job.a.command = "false"\nschedule.b.cron = "{LEAP_DAY}"\nschedule.c.cron = "{LEAP_DAY}"')
    node.run("run", "--wait", "a", status=1)
    for action, name, status in [("pause", "b", 1), ("pause", "c", 0), ("resume", "b", 1)]:
        node.run("schedules", action, name)
        node.run("status", "--check", status=status)


def test_a_run_outlives_up():
    with Single() as cluster:
        cluster.start(0, "up", "--port=0", "--workers=1", "--drain-timeout=2s")
        start_gated_job(cluster)
        cluster.processes[0].terminate()
        cluster.processes[0].wait(WAIT_SECONDS_MAX)
        await_output(cluster)
