"""Tests a single node in place of cron: its size, its commands, and the trouble that it must survive."""

import json
import os
import pathlib
import pwd
import re
import shutil
import signal
import subprocess
import time

import pytest
from dht.disks import memory_disk
from support.browser import Browser, check_layout, click, shows
from support.process_tree import descendants
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import LEAP_DAY
from scheduler.single import Single

needs_root = pytest.mark.skipif(os.getuid() != 0, reason="the test needs root")
GATED = "command = 'echo start >> $HOME/marks; until [ -e $HOME/go ]; do sleep 0.1; done; echo end >> $HOME/marks'"


@pytest.fixture
def node():
    with Single() as single:
        yield single.serve()


def marks(node):
    return (node.home / "marks").read_text().split()


def test_an_idle_node_is_small(node):
    node.apply("job.a.command = 'true'")
    node.run("run", "--wait", "a")
    family = [node.processes[1].pid, *descendants(node.processes[1].pid)]
    assert len(family) <= 3
    statuses = "".join(pathlib.Path(f"/proc/{pid}/status").read_text() for pid in family)
    assert 0 < sum(map(int, re.findall(r"RssAnon:\s+(\d+) kB", statuses))) < 30_000
    assert sum(file.stat().st_blocks * 512 for file in node.data.rglob("*")) < 20e6


def test_a_stall_stops_no_job(node):
    node.apply(f"job.backup.{GATED}")
    run = node.run("run", "backup")
    direct = node.submit("until [ -e $HOME/go ]; do sleep 0.1; done")
    until(lambda: marks(node) and node.query(f"jobs/{direct}")["state"] == "running", "both jobs")
    family = [node.processes[1].pid, *descendants(node.processes[1].pid)]
    for number, pause in [(signal.SIGSTOP, 2), (signal.SIGCONT, 0.5)]:
        subprocess.run(["kill", f"-{number}", *map(str, family)], check=False, capture_output=True)
        time.sleep(pause)
    (node.home / "go").touch()
    node.run("runs", "show", "--wait", run)
    assert marks(node) == ["start", "end"]
    assert json.loads(node.run("show", "--wait", direct))["attempt"] == 1


def test_commands_take_names_runs_and_prefixes(node):
    node.apply("job.a.command = 'echo $JOB_ID'\njob.b = { command = 'echo no; exit 3', after = 'a' }")
    assert "has not run yet" in node.run("logs", "a", status=1)
    run = node.run("run", "mine")
    node.run("runs", "show", "--wait", run[:6], status=1)
    job = node.run("logs", "a")
    assert [node.run("result", name) for name in (job, job[:7], "mine:a")] == [job] * 3
    assert [node.run("logs", name) for name in (run, run[:7], "mine")] == ["no"] * 3
    assert node.run("runs", "show", "b").startswith(f"run {run} of mine: failed")
    assert node.run("retry", run) == f"{run} running"
    assert "no job or run" in node.run("logs", "nosuch", status=1)
    until(lambda: len(node.status("b")["jobs"][0]["recent"]) == 2, "the second result")
    assert "mine:b failed: exit status 3" in node.run("status")
    assert node.run("status", "a").splitlines()[2].startswith(run)
    assert "Is master" in node.run("logs")


def test_cancel_takes_a_name_only_if_one_such_job_is_unfinished(node):
    older, newer = (node.submit("sleep 600", "--name", "nap") for _ in range(2))
    assert "several unfinished" in node.run("cancel", "nap", status=1)
    node.run("cancel", newer)
    waiting = node.submit("true", "--after-any", older[:8])
    assert node.run("cancel", "nap") == f"{older} cancelled"
    node.run("result", "--wait", waiting)


def test_an_imported_job_has_no_tmpdir_and_jobs_survive_a_cleaner(node):
    imported = node.run("import-crontab", "-", text="0~5 0 29 2 * echo ${TMPDIR-unset}")
    node.apply(imported + "\n[job.files]\ncommand = 'touch $JOB_DIR/a'\noutputs = 'a'")
    for name in ["echo", "files"]:
        for folder in node.home.glob("ringwise-jobs-*"):
            shutil.rmtree(folder)
        node.run("run", "--wait", name)
    assert node.run("logs", "echo") == "unset"


@needs_root
def test_jobs_run_after_a_reboot_under_a_new_host_name():
    def boot(name):
        namespaces = ["unshare", "--uts", "--mount", "sh", "-c"]
        (node.home / name).write_text(name)
        script = f'hostname {name} && mount --bind {name} /proc/sys/kernel/random/boot_id && exec "$@"'
        node.serve(*namespaces, script, "sh")

    with Single() as node:
        boot("old")
        crontab = "@reboot echo boot >> marks\n0 0 29 2 * true"
        node.apply(node.run("import-crontab", "--host", "old", "-", text=crontab))
        for name in ["old", "new", "new"]:
            stop(node.processes[1])
            boot(name)
            node.run("run", "--wait", "true")
        assert marks(node) == ["boot"] and node.status()["problems"] == []


@needs_root
def test_scheduled_jobs_keep_starting_on_a_full_disk():
    with memory_disk("40m") as disk, Single(data=disk / "data") as node:
        node.env["TMPDIR"] = str(disk)
        node.serve()
        node.apply("job.a = { command = 'echo ran >> $HOME/marks; seq 99999', schedule = '* * * * * *' }")
        subprocess.run(f"cat /dev/zero > {disk}/filler", shell=True, check=False, capture_output=True)
        # Use up the space that the log has reserved.
        big = ["submit", "--stdin", node.home / "big", "--label", "zone=none", "-"]
        (node.home / "big").write_text("x" * 250_000)
        until(lambda: "is full" in node.attempt(*big, text="pass").stderr, "a refusal")
        before = len(until(lambda: marks(node), "a run"))
        until(lambda: len(marks(node)) >= before + 3, "more runs")
        assert "is full" in node.run("status")
        (disk / "filler").unlink()
        until(lambda: node.attempt("schedules", "pause", "a").returncode == 0, "an accepted change")
        started = node.query("schedules/a")["counts"]["started"]
        node.kill(1)
        assert node.serve().query("schedules/a")["counts"]["started"] == started >= before + 3


@needs_root
def test_a_system_crontab_runs_as_the_users_that_the_node_allows():
    with Single("--job-user", "nobody").with_tokens("0123456789abcdef0123") as node:
        crontab = "HOME=/\n@yearly nobody id -u > /dev/stdout\n@yearly root whoami"
        node.serve().apply(node.run("import-crontab", "--system", "-", text=crontab))
        node.run("run", "--wait", "id")
        assert node.run("logs", "id") == str(pwd.getpwnam("nobody").pw_uid)
        node.run("run", "--wait", "whoami", status=1)
        assert "--job-user root" in node.attempt("logs", "whoami").stderr


def test_a_limited_token_uses_only_its_secrets():
    with Single("--token-secret", "ci=DEPLOY").with_tokens("0123456789abcdef0123\nci:fedcba9876543210fedc") as node:
        node.serve()
        for name in ["DEPLOY", "BANK"]:
            node.run("secrets", "set", name, text="value")
        node.let_grow()
        node.options = []
        node.join(2, f"--key-file={node.data}/cluster.key")
        until(
            lambda: "is a member" in node.run("nodes", "add", "--wait", "127.0.0.1:{}/{}".format(*node.ports[2])),
            "node 2",
        )
        for form, at in [("ci:fedcba9876543210fedc", 1), ("fedcba9876543210fedc", 2)]:
            node.addresses[0] = node.addresses[at]
            (node.home / "own").write_text(form)
            node.env["RINGWISE_AUTH_FILE"] = "own"
            assert node.submit("echo ${#DEPLOY}", "--secret", "DEPLOY", "--wait") == "5"
            refusals = [
                node.submit("true", "--secret", "BANK", status=1),
                node.submit("true", "--notify", "BANK", status=1),
                node.apply("job.a = { command = 'true', secrets = 'BANK' }", status=1),
                node.apply("job.a = { command = 'true', user = 'root' }", status=1),
                node.run("secrets", "remove", "BANK", status=1),
                node.run("backup", "saved", status=1),
            ]
            assert all("403" in refusal for refusal in refusals), refusals


def test_kept_output_ends_at_its_limit():
    with Single("--kept-output-max", "1mb") as node:
        job = node.serve().submit("head -c 5000000 /dev/zero", "--keep-output")
        node.run("fetch", "--wait", job, "stdout")
        assert (node.home / "stdout").stat().st_size == 1 << 20
        assert "--kept-output-max" in node.query(f"jobs/{job}")["result"]["note"]


def test_a_backup_of_a_running_node_is_restored_on_a_new_one(node):
    (node.home / "in/deep").mkdir(parents=True)
    (node.home / "in/deep/a.txt").write_text("input ")
    node.run("secrets", "set", "WORD", text="four")
    job = "command = 'cat in/deep/a.txt; echo ${#WORD}', inputs = 'in/deep/a.txt', secrets = 'WORD'"
    node.apply(f"job.a = {{ {job}, schedule = '{LEAP_DAY}', ping = 'http://{node.address(1)}/healthz' }}")
    node.run("schedules", "pause", "a")
    node.run("run", "--wait", "a")
    node.run("backup", "saved")
    with Single("--key-file", node.data / "cluster.key") as new, Single() as stranger:
        new.serve().run("restore", node.home / "saved")
        assert new.status()["jobs"] == node.status()["jobs"]
        new.run("run", "--wait", "a")
        assert new.run("logs", "a") == "input 4"
        assert "--yes" in new.run("restore", node.home / "saved", status=2)
        new.run("restore", "--yes", node.home / "saved")
        assert len(new.status("a")["jobs"][0]["recent"]) == 2
        shutil.copytree(node.home / "saved", new.home / "broken")
        (new.home / "broken/backup.json").write_text(
            (node.home / "saved/backup.json").read_text().replace("cat", "cut")
        )
        assert "is damaged" in new.run("restore", "--yes", "broken", status=2)
        assert "another key file" in stranger.serve().run("restore", node.home / "saved", status=1)


def test_a_single_node_grows_into_a_cluster(node):
    node.apply("job.a.command = 'echo kept'")
    node.let_grow()
    for number in (2, 3):
        node.join(number, f"--key-file={node.data}/cluster.key")
    node.wait_for_members(1, 2, 3)
    node.kill(1)
    node.addresses[0] = node.addresses[2]
    until(lambda: node.attempt("run", "--wait", "a").returncode == 0, "a run on the new nodes")
    assert node.run("logs", "a") == "kept"
    until(lambda: "node-1 is dead" in node.run("status"), "the problem")
    node.data.rename(node.home / "lost")
    assert "copy it from another node" in node.run(*node.words[1], status=2)


def test_the_command_for_a_replacement_has_the_options_of_the_old_node():
    with Single("--label", "role=two words", "--worker-timeout", "10m", "--cpu", "3") as node:
        node.serve().submit("true", "--wait")
        printed = node.run("nodes", "replace", "node-1", "127.0.0.1:{}/{}".format(*node.ports[2]))
        for option in ["--label='role=two words'", "--label='host=", "--worker-timeout=600000ms", "--cpu=3"]:
            assert option in printed


def test_following_the_log_fails_when_the_server_dies(node):
    command = [*node.program, "logs", "--follow", "--server", node.address(1)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as follower:
        assert follower.stdout.readline()
        node.kill(1)
        assert follower.wait(WAIT_SECONDS_MAX) == 3


def test_the_page_shows_recent_runs_and_waiting_jobs(node):
    flaky = "n=$(cat $HOME/n || echo 0); echo $((n + 1)) > $HOME/n; sleep 0.$n; test $n != 2"
    node.apply(
        f"job.backup = {{ command = '{flaky}', schedule = '30 2 29 2 *' }}\n"
        "job.report = { command = 'true', labels = { host = 'gone' } }"
    )
    for _ in range(5):
        node.attempt("run", "--wait", "backup")
    with Browser() as browser:
        browser.ask("Page.navigate", url=f"http://{node.address(1)}/")
        shows(browser, "#problems", "no node has host=gone")
        results = browser.value("[...document.querySelectorAll('.bars a')].map((bar) => bar.classList[0])")
        assert results == ["finished", "finished", "failed", "finished", "finished"]
        click(browser, "#defined li:last-child button")
        shows(browser, "#defined li:last-child .state", "waiting")
        shows(browser, "#jobs .result", "waiting")
        click(browser, "#jobs form button")
        shows(browser, "#jobs .state", "cancelled")
        browser.ask("Page.navigate", url=f"http://{node.address(1)}/")
        shows(browser, "#defined", "cancelled")
        check_layout(browser, "single-node", "scheduler")
        assert not browser.wrong
