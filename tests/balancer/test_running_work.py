"""Tests that deploys let requests and tasks finish, and report the work that they had to end."""

import contextlib
import shutil
import socket
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.installs import python_with
from support.ports import claim
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer.load import Load
from balancer.releases import SHOP, new_site
from balancer.routed import configured
from balancer.server import Balancer

STUBBORN = """worker-command = "sh -c 'trap \\"\\" TERM; echo working; exec sleep 600'"\n"""
WORKER = """
import signal, subprocess
task = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
signal.signal(signal.SIGTERM, lambda *_: task.stdin.close())
print("working", flush=True)
print("task ended with", task.wait(), flush=True)
"""


@pytest.mark.parametrize("wrapper", ["{}", "sh -c '{}; true'"])
def test_sigterm_spares_the_tasks_of_a_worker(wrapper):
    command = wrapper.format(f"{sys.executable} -S worker.py")
    with new_site(SHOP + f'worker-command = "{command}"') as site:
        (site.folder / "one/worker.py").write_text(WORKER)
        with site.serving() as balancer:
            until(lambda: "working" in balancer.process.logged(), "the task to begin")
            site.run("restart", "shop")
            until(lambda: "task ended with 0" in balancer.process.logged(), "the task to succeed")


def test_a_killed_worker_and_an_interrupted_request_are_reported():
    with (
        new_site(SHOP + STUBBORN) as site,
        site.serving() as balancer,
        socket.create_connection(balancer.http) as upload,
    ):
        upload.sendall(b"POST /upload HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 2\r\n\r\na")
        until(lambda: {"working", "uploading"} <= set(site.run("logs", "shop").split()), "the work to begin")
        site.configure(SHOP + 'stop-timeout = "100ms"\ndrain-timeout = "100ms"')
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
