"""Tests that deploys let requests and tasks finish, and report the work that they had to end."""

import contextlib
import os
import shutil
import socket
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from signal import SIGUSR2

import pytest
from support.installs import python_with
from support.ports import claim
from support.process_tree import alive
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer.load import Load
from balancer.releases import COMMAND, SHOP, new_site
from balancer.routed import configured
from balancer.server import Balancer

STUBBORN = """worker-command = "sh -c '(trap \\"\\" INT TERM; echo working; exec sleep 600) & wait'"\n"""
WORKER = """
import os, signal, subprocess, sys, time
def record(event):
    with open("../events", "a") as events:
        events.write(f"{os.getpgrp()} {event}\\n")
signals = []
task = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
signal.signal(signal.SIGTERM, lambda *_: (signals.append(1), task.stdin.close()))
record("begun")
task.wait()
time.sleep(float(sys.argv[1]))
print("finishing", flush=True)
record(f"status={task.returncode},signals={len(signals)}")
"""
# Like npm, this wrapper handles the signal and exits, but the signal does not reach the worker.
LAUNCHER = """
import os, signal, subprocess, sys
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
subprocess.run(sys.argv[1:])
"""
WRAPPERS = {
    "none": "{0}",
    "loop": "sh -c 'while true; do {0}; done'",
    "pipe": "sh -c '{0} | cat'",
    "two": "sh -c '{0} & {0} & wait'",
    "flock": "flock lock {0}",
    "launcher": sys.executable + " -S launcher.py {0}",
}


@contextlib.contextmanager
def working(wrapper, seconds, settings=""):
    """Yields a site whose workers need `seconds` to stop, and a function that returns their groups and events."""
    command = wrapper.format(f"{sys.executable} -S worker.py {seconds}")
    with new_site(SHOP + settings + f'worker-command = "{command}"') as site:
        for name, text in {"one/worker.py": WORKER, "one/launcher.py": LAUNCHER, "events": ""}.items():
            (site.folder / name).write_text(text)
        events = lambda: [line.split() for line in (site.folder / "events").read_text().splitlines()]
        with site.serving():
            until(lambda: len(events()) == wrapper.count("{0}"), "the tasks to begin")
            yield site, events


@pytest.mark.parametrize("wrapper", WRAPPERS.values(), ids=list(WRAPPERS))
def test_a_worker_finishes_its_task_before_its_successor_starts(wrapper):
    count = wrapper.count("{0}")
    with working(wrapper, 0.1) as (site, events):
        site.run("deploy", "shop")
        until(lambda: len(events()) == 3 * count, lambda: f"the new workers: {events()}")
        groups, names = zip(*events(), strict=True)
        assert names[count:] == ("status=0,signals=1",) * count + ("begun",) * count
        assert groups[0] != groups[-1]


@pytest.mark.parametrize("seconds", [0.1, 600])
def test_a_replica_under_a_wrapper_finishes_its_work_or_is_reported(seconds):
    command = f"sh -c '{sys.executable} -S worker.py {seconds} & {COMMAND}; exit'"
    with new_site(SHOP + f'replica-command = "{command}"') as site:
        (site.folder / "one/worker.py").write_text(WORKER)
        events = site.folder / "events"
        with site.serving():
            until(events.exists, "the work to begin")
            site.configure(SHOP + ('stop-timeout = "100ms"' if seconds == 600 else ""))
            site.run("deploy", "shop")
            if seconds == 600:
                until(lambda: "of shop v1 was killed" in site.run("status"), "the report")
            else:
                until(lambda: "status=0,signals=1" in events.read_text(), "the work to finish")


@pytest.mark.parametrize("seconds", [0.1, 600])
def test_a_wrapped_replica_without_sections_finishes_its_work_or_is_reported(seconds):
    command = f"sh -c '{sys.executable} -S worker.py {seconds} & {COMMAND}; exit'"
    options = ["--replicas", "1", "--replica-command", command]
    with new_site("") as site:
        (site.folder / "one/worker.py").write_text(WORKER)
        events = site.folder / "events"
        with Balancer(
            *options, *["--stop-timeout", "100ms"] * (seconds == 600), folder=site.folder / "one"
        ) as balancer:
            until(lambda: events.exists() and balancer.ask("GET", "/")[0] == 200, "the replica to serve")
        assert ("status=0,signals=1" in events.read_text()) == (seconds != 600)
        assert ("killed" in balancer.process.logged()) == (seconds == 600)


def test_a_variable_that_replicas_will_not_get_is_reported():
    with new_site(SHOP + 'replica-env-file = "env"') as site:
        (site.folder / "env").write_text("HOST=shop.example\nCOLOUR=red\n")
        warnings = site.run("check")
        assert "HOST in the replica-env-file of shop is replaced" in warnings and "COLOUR" not in warnings


def test_check_warns_that_sigint_interrupts_tasks():
    for signal in ["INT", "TERM"]:
        with new_site(SHOP + STUBBORN + f'stop-signal = "{signal}"') as site:
            assert ("SIGINT also interrupts" in site.run("check")) == (signal == "INT")


def test_a_hot_upgrade_with_a_current_supervisor_needs_no_restart():
    with working("{0}", 0) as (site, _):
        site.balancer.upgrade()
        assert "full restart" not in site.run("status")


def begin_upload(site):
    upload = socket.create_connection(site.balancer.http, WAIT_SECONDS_MAX)
    upload.sendall(b"POST /upload HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 2\r\n\r\na")
    until(lambda: "uploading" in site.run("logs", "shop"), "the upload to begin")
    return upload


def test_a_deploy_on_one_core_notes_an_unfinished_request():
    with new_site("cores = 1\n" + SHOP) as site, site.serving(), begin_upload(site):
        assert "still finishing its work" in site.run("deploy", "shop")


def test_a_deploy_after_a_hot_upgrade_waits_only_for_the_old_process():
    with new_site(SHOP + 'stop-first = true\ndrain-timeout = "1h"') as site, site.serving() as balancer:
        with begin_upload(site) as upload:
            os.kill(balancer.pid, SIGUSR2)
            balancer.await_successor()
            deploy = site.start("deploy", "shop")
            until(lambda: "deploy" in site.run("status"), "the deploy to begin")
            upload.sendall(b"b")
            assert upload.recv(4096).startswith(b"HTTP/1.1 200")
        assert deploy.wait(WAIT_SECONDS_MAX) == 0


def test_a_deploy_after_two_hot_upgrades_spares_the_requests_of_the_first_process():
    with new_site(SHOP) as site, site.serving() as balancer, begin_upload(site) as upload:
        os.kill(balancer.pid, SIGUSR2)
        balancer.await_successor()
        second = balancer.pid
        os.kill(second, SIGUSR2)
        balancer.await_successor()
        until(lambda: not alive([second]), "the second process to exit")
        site.run("deploy", "shop")
        # This command waits for an inspection, which notices the exit.
        site.run("status")
        upload.sendall(b"b")
        assert upload.recv(4096).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("signal", ["INT", "TERM"])
def test_a_killed_worker_and_an_interrupted_request_are_reported(signal):
    shop = SHOP + f'stop-signal = "{signal}"\n'
    with (
        new_site(shop + STUBBORN) as site,
        site.serving() as balancer,
        socket.create_connection(balancer.http) as upload,
    ):
        upload.sendall(b"POST /upload HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 2\r\n\r\na")
        until(lambda: {"working", "uploading"} <= set(site.run("logs", "shop").split()), "the work to begin")
        site.configure(shop + 'stop-timeout = "100ms"\ndrain-timeout = "100ms"')
        site.run("deploy", "shop")
        for text in ["worker-1 of shop v1 was killed", "--stop-timeout", "interrupted because of --drain-timeout"]:
            until(lambda text=text: text in site.run("status") and text in balancer.process.logged(), text)


@pytest.mark.extended
@pytest.mark.parametrize("signal", ["INT", "TERM"])
def test_deploys_of_gunicorn_and_celery_lose_no_request_and_no_task(signal, full):
    deploys, seconds = 20 if full else 1, 14
    python = python_with(ROOT / "tests/frameworks/requirements.txt")
    packages = sysconfig.get_path("purelib", vars={"base": python.parents[1]})
    broker = claim()
    start_server(["redis-server", "--bind", "127.0.0.1", "--port", str(broker), "--save", ""], broker)
    config = f"""[app.shop]
replicas = 1
stop-signal = "{signal}"
replica-command = "{sys.executable} -m gunicorn --bind {{host}}:{{port}} --threads 32 --pythonpath {packages} busy_shop"
worker-command = "{python} -m celery -A busy_shop worker --concurrency 2 --without-mingle"
"""
    with configured(config) as site, contextlib.ExitStack() as stack:
        shutil.copy(ROOT / "tests/balancer/busy_shop.py", site.folder)
        env = {"BROKER": f"redis://127.0.0.1:{broker}"}
        site.balancer = stack.enter_context(Balancer("--config", "balancer.toml", folder=site.folder, env=env))
        site.balancer.settled(1)
        pool = stack.enter_context(ThreadPoolExecutor())
        exists = lambda name: (site.folder / name).exists()
        slow, tunnels = [], []
        for number in range(deploys):
            assert site.get(f"/task/task{number}/{seconds}", method="POST").status == 200
            until(lambda number=number: exists(f"task{number}.begun"), "the task to begin")
            slow.append(pool.submit(site.get, f"/slow/request{number}/{seconds}", method="POST"))
            until(lambda number=number: exists(f"request{number}.begun"), "the request to begin")
            for _ in range(10):
                tunnels.append(stack.enter_context(site.connect()))
                tunnels[-1].sendall(
                    b"GET /socket HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
                )
                assert tunnels[-1].recv(4096).startswith(b"HTTP/1.1 101")
            load = Load(site.balancer.http, 1)
            load.run(lambda load=load: (site.run("deploy", "shop"), load.await_responses(20)))
            assert not load.failed
        assert [request.result(WAIT_SECONDS_MAX).status for request in slow] == [200] * deploys
        until(lambda: all(exists(f"task{number}.done") for number in range(deploys)), "all tasks to finish")
        assert {tunnel.recv(1) for tunnel in tunnels} == {b""}
        assert "worker-1 of shop" not in site.balancer.process.logged()
