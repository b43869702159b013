"""Tests that an operation fails if its new workers crash, and that old and new workers never run together."""

import contextlib
import os
import signal

import pytest
from support.process_tree import alive
from support.waiting import until

from balancer.releases import SHOP, new_site
from balancer.routed import serving

# A second worker would fail to get the lock, and would record that.
WORKER = 'worker-command = ["sleep 600", "sh -c \'flock -n ../lock sh ./work || { echo $? >> ../exits; exit 3; }\'"]\n'
RECORD = "echo $$ $(basename $PWD) >> ../workers\n"
WORK = "exec sleep 600"
LATE_CRASH = "sleep 2; echo no queue; exit 4"


def release(site, name, work):
    site.release(name)
    (site.folder / name / "work").write_text(RECORD + work)


def await_worker(site, name):
    def find():
        pid, found = (site.folder / "workers").read_text().splitlines()[-1].split()
        return found == name and alive([int(pid)]) and int(pid)

    return until(find, f"the worker of {name}", ignoring=(OSError, IndexError))


@contextlib.contextmanager
def working(settings="", work=WORK):
    with new_site(SHOP + WORKER + settings) as site:
        (site.folder / "exits").touch()
        (site.folder / "one/work").write_text(RECORD + work)
        with site.serving():
            await_worker(site, "one")
            yield site
        assert "1" not in (site.folder / "exits").read_text().split()


@pytest.mark.parametrize(
    ("settings", "work", "command"),
    [
        ("", "echo no queue; exit 4", "deploy"),
        ("", LATE_CRASH, "deploy"),
        ("stop-first = true", LATE_CRASH, "deploy"),
        ("", LATE_CRASH, "promote"),
    ],
    ids=["at once", "later", "stop-first", "promote"],
)
def test_the_old_version_continues_if_a_new_worker_crashes(settings, work, command):
    with working(settings) as site:
        release(site, "two", work)
        if command == "promote":
            site.run("deploy", "shop", "--canary", "1%")
        output = site.run(command, "shop", status=1)
        assert "version 1 stays active: worker-2 exited" in output and "no queue" in output
        await_worker(site, "one")
        assert site.status()["version"] == 1
        assert command == "promote" or site.get()["name"] == "one"


def test_by_default_a_deploy_lets_a_worker_finish_its_job_on_sigterm():
    script = "trap 'sleep 1; touch finished; exit' TERM; touch begun; while :; do sleep 0.05; done"
    with serving(f'[app.shop]\nworker-command = """sh -c "{script}" """') as site:
        until((site.folder / "begun").exists, "the job to begin")
        site.run("deploy", "shop")
        assert (site.folder / "finished").exists()


def test_a_deploy_fails_if_its_worker_cannot_be_started():
    with working() as site:
        site.configure(SHOP + 'worker-command = "./missing"')
        assert "missing" in site.run("deploy", "shop", status=1)
        await_worker(site, "one")
        assert site.status()["version"] == 1


def test_a_restart_fails_if_its_worker_crashes():
    with working() as site:
        (site.folder / "one/work").write_text("exit 4")
        assert "worker-2 exited" in site.run("restart", "shop", status=1)
        assert site.get()["name"] == "one"


def test_a_worker_may_exit_cleanly_and_a_rollback_only_reports_a_crash():
    with working() as site:
        release(site, "two", "true")
        site.run("deploy", "shop")
        (site.folder / "one/work").write_text("exit 4")
        assert "Version 1 of shop is active, but worker-2 exited" in site.run("rollback", "shop", status=1)
        assert site.get()["name"] == "one"


def test_the_first_deploy_of_an_application_fails_if_its_worker_crashes():
    with new_site(SHOP) as site, site.serving():
        site.configure(SHOP + '[app.mail]\nhost = "mail.example"\nworker-command = "sh -c \'sleep 2; exit 4\'"')
        assert "worker-1 exited with status 4" in site.run("deploy", "mail", status=1)


@pytest.mark.parametrize("interruption", ["abort", "hot upgrade"])
def test_an_interrupted_deploy_starts_the_old_worker_again(interruption):
    with working() as site:
        release(site, "two", WORK)
        with site.start("deploy", "shop") as deploy:
            await_worker(site, "two")
            if interruption == "abort":
                site.run("abort", "shop")
            else:
                os.kill(site.balancer.pid, signal.SIGUSR2)
                site.balancer.await_successor()
            assert deploy.wait() != 0
        await_worker(site, "one")
        assert site.get()["name"] == "one"
