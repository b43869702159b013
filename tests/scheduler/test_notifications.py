"""Tests that trouble is reported, by mail and to webhooks."""

import pytest
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import LEAP_DAY
from scheduler.single import Single
from scheduler.webhooks import receiver


@pytest.fixture
def node():
    with Single() as single, receiver() as (single.url, single.bodies):
        single.serve().run("webhook", "set", single.url)
        yield single


def next_event(node, seconds=WAIT_SECONDS_MAX):
    return node.bodies.get(timeout=seconds)


def test_mail_follows_mailto_as_under_cron(node):
    crontab = (
        "MAILTO=\n@yearly echo unmailed\nMAILTO=ann@example.org,bob\nMAILFROM=cron@example.org\n@yearly true\n"
        "@yearly seq 5000\n@yearly ls /größe\nMAILTO=|touch x\n@yearly date"
    )
    node.apply(node.run("import-crontab", "-", text=crontab))
    for name in ["echo", "true", "seq"]:
        node.run("run", "--wait", name)
    mail = node.take_mail()
    assert (mail["To"], mail["From"]) == ("ann@example.org, bob", "cron@example.org")
    assert mail.get_content() == "".join(f"{n}\n" for n in range(1, 5001))
    node.run("run", "--wait", "ls", status=1)
    mail = node.take_mail()
    assert mail["Subject"].endswith("> ls /größe") and "No such file" in mail.get_content()
    node.run("run", "--wait", "date")
    until(lambda: "mail addresses must be" in node.run("status"), "the refused address")
    assert not list(node.home.glob("sendmail.mail.*"))


def test_a_failing_sendmail_is_shown_and_retried(node):
    sendmail = node.home / "sendmail"
    working = sendmail.read_text()
    sendmail.write_text("#!/bin/sh\nexit 75\n")
    node.run("webhook", "set", "mailto:root")
    node.run("webhook", "test")
    until(lambda: "sendmail exited with status 75" in node.run("status"), "the problem")
    sendmail.write_text(working)
    assert "a test" in node.take_mail()["Subject"]
    until(lambda: "Nothing is wrong" in node.run("status"), "the end of the problem")


def test_a_failure_has_masked_output_and_a_success_calls_the_monitor(node):
    node.run("secrets", "set", "WORD", text="correct-horse")
    with receiver() as (monitor, pings):
        job = "command = 'seq 9999; echo $WORD >&2; test -e $HOME/fixed', secrets = 'WORD'"
        node.apply(f"job.a = {{ {job}, schedule = '{LEAP_DAY}', overlap = 'allow', ping = '{monitor}' }}")
        node.run("run", "--wait", "a", status=1)
        failure = next_event(node)
        assert failure["event"] == "failed" and failure["output"].endswith("9998\n9999\n***\n")
        assert len(failure["output"]) < 2100 and monitor not in node.run("definitions", "show", "mine")
        (node.home / "fixed").touch()
        runs = [node.run("run", "a") for _ in range(2)]
        assert {pings.get(timeout=WAIT_SECONDS_MAX)["run"] for _ in runs} == set(runs)
    node.run("webhook", "test")
    assert [next_event(node)["event"] for _ in range(2)] == ["recovered", "test"]


@pytest.mark.parametrize(("missed", "event"), [("skip", "missed"), ("all", "late")])
def test_a_run_that_cannot_start_is_reported_with_the_reason(node, missed, event):
    keys = f"schedule = '*/2 * * * * *', overlap = 'allow', missed = '{missed}', missed-after = 1"
    node.apply(f"job.a = {{ command = 'true', labels = {{ host = 'gone' }}, {keys} }}")
    found = next_event(node)
    assert found["event"] == event and "host=gone" in found["text"]


def test_a_slow_run_and_a_restart_are_reported(node):
    node.apply(f"job.a = {{ command = 'sleep 600', schedule = '{LEAP_DAY}', warn-after = '3s' }}")
    node.run("run", "a")
    assert next_event(node)["event"] == "slow"
    assert "takes too long" in node.run("status")
    until(lambda: node.query("webhook")["pending"] == 0, "the end of the delivery")
    node.kill(1)
    node.serve()
    restart = next_event(node)
    assert restart["event"] == "restarted" and "has restarted" in restart["why"]
    node.run("cancel", "a")


@pytest.mark.extended
def test_a_lost_node_and_its_return_are_reported(node):
    node.let_grow()
    for number in (2, 3):
        node.join(number, f"--key-file={node.data}/cluster.key")
    node.wait_for_members(1, 2, 3)
    node.kill(3)
    lost = next_event(node, 30 + WAIT_SECONDS_MAX)
    node.start(3)
    assert [(each["event"], each["node"]) for each in (lost, next_event(node))] == [
        ("node_lost", "node-3"),
        ("node_back", "node-3"),
    ]
