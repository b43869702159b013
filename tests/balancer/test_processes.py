"""Tests what replaces an application's systemd units: release commands, workers, restarts, `stop-first` and users."""

import os
import pathlib
import pwd
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.process_tree import alive
from support.programs import BALANCER
from support.waiting import until

from balancer.releases import COMMAND, SHOP, new_site
from balancer.server import Balancer

RELEASE = "release-command = \"sh -c 'cat release >> ../released; echo migrating; . ./migration'\"\n"
WORKER = "worker-command = \"flock --nonblock ../worker.lock sh -c 'echo $$ $(cat release) >> ../workers; exec sleep 600'\"\n"
LOCKING = f'stop-first = true\nreplica-command = "flock --nonblock --no-fork ../data.lock {COMMAND}"\n'


def lines(site, name):
    path = site.folder / name
    return path.read_text().splitlines() if path.exists() else []


def release(site, name, migration, behaviour="good"):
    site.release(name, behaviour)
    (site.folder / name / "migration").write_text(migration)


def test_a_version_starts_only_after_its_release_command_has_succeeded():
    with new_site(SHOP + RELEASE) as site:
        (site.folder / "one/migration").write_text("sleep 0.3; echo migrated good > release")
        with site.serving():
            assert site.get()["name"] == "migrated"
            release(site, "two", "exit 3")
            output = site.run("deploy", "shop", status=1)
            assert "release: migrating" in output and "exited with status 3" in output
            release(site, "three", "exec sleep 600")
            with site.start("deploy", "shop") as deploy:
                until(lambda: "three" in (site.folder / "released").read_text(), "the release command")
                site.run("abort", "shop")
                assert deploy.wait() == 1
            assert site.get()["name"] == "migrated"
            release(site, "four", "sleep 1.2")
            site.run("deploy", "shop")
            assert site.get()["name"] == "four"
            site.run("restart", "shop")
            site.run("rollback", "shop")
        with site.serving():
            assert site.get()["name"] == "migrated"
        assert (site.folder / "released").read_text() == "one goodtwo goodthree goodfour good"


def test_a_first_release_command_that_fails_stops_only_its_application():
    with new_site(SHOP + RELEASE + '[app.blog]\nhost = "blog.example"\n') as site, site.serving():
        assert (site.get(), site.get(host="blog.example")["name"]) == (503, "one")
        assert "The release command of shop exited" in site.run("status")
        (site.folder / "one/migration").write_text("true")
        site.run("deploy", "shop")
        assert site.get()["name"] == "one"


def test_one_worker_runs_with_the_active_version():
    def await_worker(count, name):
        until(lambda: len(lines(site, "workers")) >= count, "a new worker")
        *_, (pid, found, _) = started = [line.split() for line in lines(site, "workers")]
        assert (len(started), found) == (count, name)
        return int(pid)

    with new_site(SHOP + WORKER) as site, site.serving() as balancer:
        os.kill(await_worker(1, "one"), signal.SIGKILL)
        await_worker(2, "one")
        site.release("two", "crash")
        site.run("deploy", "shop", status=1)
        site.release("three")
        site.run("deploy", "shop")
        await_worker(3, "three")
        replica = site.get()["pid"]
        assert "version 3 of shop was restarted" in site.run("restart", "shop")
        worker = await_worker(4, "three")
        assert site.get()["pid"] != replica
        balancer.upgrade()
        until(
            lambda: (
                {each["hostname"]: each["state"] for each in site.status()["replicas"]}.get("worker-1") == "healthy"
            ),
            site.status,
        )
        assert await_worker(4, "three") == worker and alive([worker])
        site.run("rollback", "shop")
        await_worker(5, "one")


def test_an_application_with_only_a_worker_gets_no_requests_and_reports_its_failure():
    with new_site("") as site:
        (site.folder / "balancer.toml").write_text(
            'state-directory = "state"\n[app.mail]\nworker-command = "sh -c \'echo no queue; exit 4\'"'
        )
        with site.serving():
            assert site.get() == 404
            until(lambda: "mail: worker-1 exited with status 4" in site.run("status"), "the failure in the status")
            assert "worker-1: no queue" in site.run("logs", "mail")
            assert "worker-1 exited with status 4" in site.run("deploy", "mail", status=1)


def test_stop_first_never_runs_two_versions_and_fails_no_request():
    done = threading.Event()

    def visit():
        names = []
        while not done.wait(0.01):
            names.append(site.get()["name"])
        return names

    with new_site(SHOP + LOCKING) as site, site.serving(), ThreadPoolExecutor() as pool:
        visits = pool.submit(visit)
        try:
            site.release("two", "slow")
            site.run("deploy", "shop")
            site.release("three", "crash")
            assert "no database for three" in site.run("deploy", "shop", status=1)
            assert site.get()["name"] == "two"
            site.run("restart", "shop")
            site.run("rollback", "shop")
            assert "cannot have a canary" in site.run("deploy", "shop", "--canary", "5", status=2)
        finally:
            done.set()
        assert set(visits.result()) == {"one", "two"} and site.get()["name"] == "one"


def test_an_aborted_deploy_stops_its_processes_before_the_old_version_starts_again():
    with new_site(SHOP + LOCKING + RELEASE) as site:
        (site.folder / "one/migration").write_text("true")
        with site.serving():
            assert site.get()["name"] == "one"
            release(site, "two", "trap 'sleep 1; echo finished > ../migrated; exit' TERM; touch ../begun; sleep 600")
            with site.start("deploy", "shop") as deploy:
                until((site.folder / "begun").exists, "the release command")
                site.run("abort", "shop")
                assert deploy.wait() == 1
            assert (site.get()["name"], lines(site, "migrated")) == ("one", ["finished"])


def test_two_balancers_cannot_share_a_state_directory():
    with new_site(SHOP) as site, site.serving() as balancer:
        for _ in range(2):
            assert "another balancer uses the state directory" in site.run(
                "serve", "--port", "0", "--admin-port", "0", status=2
            )
            assert site.get()["name"] == "one"
            if balancer.pid == balancer.process.pid:
                balancer.upgrade()


def test_an_unreadable_state_file_or_page_stops_no_other_application():
    with new_site(SHOP + 'error-page = "gone.html"\n[app.blog]\nhost = "blog.example"\n') as site:
        state = site.folder / "state/apps/blog.json"
        state.parent.mkdir(parents=True)
        state.write_text("{")
        with site.serving():
            site.run("deploy", "shop")
            assert (site.get()["name"], site.get(host="blog.example")) == ("one", 503)
            assert "blog.json" in site.run("status") and "blog.json" in site.run("deploy", "blog", status=2)
            assert state.read_text() == "{"
            state.unlink()
            site.run("reload")
            assert site.get(host="blog.example")["name"] == "one"


def status_of(pid):
    fields = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(fields["Uid"].split()[1]), int(fields["CapPrm"], 16) | int(fields["CapAmb"], 16)


@pytest.mark.root
def test_only_the_supervisor_can_change_users():
    own, shop = pwd.getpwnam("daemon"), pwd.getpwnam("nobody")
    capabilities = "+setuid,+setgid,+kill"
    config = f"""
        replica-command = "/usr/bin/python3 -S app.py {{socket}}"
        replica-user = "{shop.pw_name}"
        release-command = "sh -c 'id -un; ls ../state'"
        [app.blog]
        host = "blog.example"
        replica-command = "/usr/bin/python3 -S app.py"
    """
    with new_site(SHOP + config) as site:
        site.folder.chmod(0o755)
        (site.folder / "state").mkdir(0o700)
        os.chown(site.folder / "state", own.pw_uid, own.pw_gid)
        balancer = Balancer("--config", "balancer.toml", folder=site.folder)
        # This is how the package's drop-in starts the balancer. The user may have no access to the build directory.
        user = [f"--reuid={own.pw_uid}", f"--regid={own.pw_gid}", "--clear-groups"]
        setpriv = ["setpriv", *user, f"--inh-caps={capabilities}", f"--ambient-caps={capabilities}"]
        balancer.command[:1] = ["sh", "-c", 'umask 007; exec "$@"', "sh", *setpriv, shutil.copy(BALANCER, site.folder)]
        balancer.env = {"RUNTIME_DIRECTORY": str(site.folder / "run")}
        (site.folder / "run").mkdir(0o755)
        os.chown(site.folder / "run", own.pw_uid, own.pw_gid)
        with balancer as site.balancer:
            assert site.get() == 503
            assert "release: nobody" in site.run("logs", "shop") and "Permission denied" in site.run("logs", "shop")
            site.configure(SHOP + config.replace("; ls ../state", ""))
            balancer.upgrade()
            site.run("deploy", "shop")
            replica, other = site.get()["pid"], site.get(host="blog.example")["pid"]
            assert [status_of(pid) for pid in [replica, other, balancer.pid]] == [
                (shop.pw_uid, 0),
                (own.pw_uid, 0),
                (own.pw_uid, 0),
            ]
            assert status_of(balancer.keeper) == (own.pw_uid, 0b1110_0000)
            site.run("restart", "shop")
            until(lambda: not alive([replica]), "the old replica to stop")
            site.configure(SHOP + config.replace(shop.pw_name, "root"))
            assert "root is the superuser" in site.run("deploy", "shop", status=2)
