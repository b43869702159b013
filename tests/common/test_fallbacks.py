"""The programs work where system calls and flags are missing, and `doctor` fails where they cannot work.

`scripts/test platforms` repeats `TestPrograms` under gVisor and on aarch64.
"""

import errno
import http.client
import operator
import os
import subprocess
import sys
import time

import pytest
import redis
from balancer import routed
from balancer.server import Balancer
from faas.server import Faas
from scheduler.server import Scheduler
from support import kernels
from support.ports import address
from support.process_tree import alive
from support.processes import Process, ready
from support.programs import DHT, PROGRAMS, ROOT
from support.timeouts import STABLE_LEASES, WAIT_SECONDS_MAX
from support.waiting import until
from support.without_io_uring import refuse

from common.serving import serving

FILES = '[app.site]\nresponse-timeout = "5s"\n[[app.site.route]]\npath = "/"\nfiles = "."\n'


def doctor(program, **options):
    """Returns the lines of the report by the names of their checks."""
    command = [PROGRAMS / program, "doctor"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * WAIT_SECONDS_MAX, check=False, **options)
    return done.returncode, {line[6:].partition(":")[0]: line for line in done.stdout.splitlines()}


@pytest.fixture(scope="class")
def scheduler():
    with Scheduler(*STABLE_LEASES, workers=1) as scheduler:
        yield scheduler


class TestPrograms:
    @pytest.mark.parametrize("program", ["balancer", "dht", "faas", "loadgen", "scheduler", "waves"])
    def test_doctor_passes_its_trials(self, program):
        _, report = doctor(program)
        for name in "child processes", "threads", "listening", "durable writes":
            assert report[name].startswith("ok"), report

    def test_dht_keeps_a_synced_write_and_its_port_after_a_kill(self, tmp_path):
        port = 0
        for start in (1, 2):
            command = [DHT, "serve", "--port", port, "--data", tmp_path, "--durability", "sync"]
            with Process(command, stdout=subprocess.PIPE, text=True) as server, server.stdout:
                host, port = address(ready(server, "dht")["resp"])
                with redis.Redis(host, port, socket_timeout=WAIT_SECONDS_MAX) as client:
                    assert client.append("key", "v" * 100_000) == start * 100_000
                assert Process([DHT, "serve", "--port", port]).wait(WAIT_SECONDS_MAX) == 4

    def test_balancer_serves_a_file_after_a_hot_upgrade(self):
        # In the process group of a container's first process, the balancer would refuse the upgrade.
        with (
            routed.configured(FILES) as site,
            Balancer("--config", "balancer.toml", folder=site.folder, under=["setsid"]) as site.balancer,
        ):
            content = site.write("large.txt", routed.text_of(3_000_000)).read_bytes()
            site.balancer.upgrade()
            assert site.get("/large.txt").body == content

    def test_faas_runs_a_function_in_the_available_sandbox(self):
        # Without Landlock, a Python in a private directory needs this option.
        with Faas("--workers", "1", "--allow-unrestricted", mode="local") as faas:
            assert faas.call(faas.register(operator.add), 1, 2) == ("COMPLETED", 3)
            state, user = faas.call(faas.register(os.geteuid))
            assert state == "COMPLETED" and user != 0

    @pytest.mark.extended
    def test_a_download_may_outlast_the_timeout_while_it_progresses(self):
        with routed.serving(FILES) as site:
            site.write("large.bin", bytes(60 << 20))
            connection = http.client.HTTPConnection(*site.balancer.http, timeout=WAIT_SECONDS_MAX)
            connection.request("GET", "/large.bin")
            with connection.getresponse() as response:
                for _ in range(60):
                    assert len(response.read(1 << 20)) == 1 << 20
                    time.sleep(0.25)

    def test_a_cancelled_job_leaves_no_process(self, scheduler):
        file = scheduler.home / "pids"
        job = scheduler.submit(f"(sleep 600 & echo $! >>{file}); echo $$ >>{file}; exec sleep 600")
        until(lambda: len(file.read_text().split()) == 2, "the job to start")
        scheduler.run("cancel", job)
        until(lambda: not alive(map(int, file.read_text().split())), "the processes to end")

    def test_a_finished_job_leaves_no_process(self, scheduler):
        job = scheduler.wait(scheduler.submit("sleep 600 & echo $!", "--private-directory"))
        until(lambda: not alive([int(job["result"]["stdout"])]), "the background process to end")

    def test_a_job_is_killed_only_above_its_memory_limit(self, scheduler):
        # The pages of the programs' files do not count.
        job = scheduler.submit("for i in $(seq 20); do sleep 1 & done; wait", "--memory-mb", "64")
        assert scheduler.wait(job)["result"]["exit"] == 0
        job = scheduler.send("import time\ndata = b'x' * (200 << 20)\ntime.sleep(600)", memory_mb=64)
        assert "memory limit is 64 MiB" in str(scheduler.wait(job))


def test_programs_work_in_a_strict_sandbox(tmp_path, monkeypatch):
    monkeypatch.delenv("RINGWISE_IO", raising=False)
    command = [sys.executable, "-m", "pytest", "--basetemp", tmp_path, f"{__file__}::TestPrograms"]
    assert Process(command, cwd=ROOT, preexec_fn=kernels.strict_sandbox).wait() == 0


@pytest.mark.parametrize(
    ("check", "calls"),
    [
        ("listening", [kernels.LISTEN]),
        ("durable writes", [kernels.PWRITEV2, kernels.FDATASYNC]),
        ("child processes", [kernels.SIGNALFD4]),
        ("threads", [kernels.CLONE3]),
    ],
)
def test_doctor_reports_a_refused_call(check, calls, monkeypatch):
    monkeypatch.setenv("RINGWISE_IO", "epoll")
    status, report = doctor("dht", preexec_fn=lambda: [refuse(call, errno.EPERM) for call in calls])
    assert status == 3
    assert [name for name, line in report.items() if line.startswith("lacks")] == [check]


@pytest.mark.parametrize("data", [".", "missing/data"])
def test_doctor_writes_on_the_disk_of_the_data_directory_and_leaves_nothing(tmp_path, data):
    _, report = doctor("dht", env=os.environ | {"RINGWISE_DATA": str(tmp_path / data)})
    assert f"a log in {tmp_path} was synced" in report["durable writes"]
    assert not list(tmp_path.iterdir())


def test_service_links_of_kubernetes_are_ignored(monkeypatch):
    for name in "PORT", "METRICS_PORT", "FRAME_PORT":
        monkeypatch.setenv(f"RINGWISE_{name}", "tcp://127.0.0.1:1")
    with serving("dht", "serve", "--port", "0") as ports:
        assert address(ports["metrics"])[1] != 1
    monkeypatch.setenv("RINGWISE_METRICS_PORT", "http://127.0.0.1:1")
    assert Process([DHT, "serve", "--port", "0"]).wait(WAIT_SECONDS_MAX) == 2
