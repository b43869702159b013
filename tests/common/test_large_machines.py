"""Every program works with 16, 64 and more real threads, within the usual limits of a large machine."""

import os
import subprocess
import time

import pytest
import redis
import requests
from balancer.server import Balancer
from dht.server import AS_CLUSTER, Server
from faas.server import Faas, sum_of
from scheduler.server import Scheduler
from support.processes import Process
from support.programs import DHT, EXAMPLES
from support.timeouts import STABLE_LEASES, WAIT_SECONDS_MAX
from support.waiting import until, until_steady

from common.large_machines import WORKLOADS, core_sleeps, machine, number

extended = pytest.mark.extended
IN_CI = {("dht", 16, "uring"), ("balancer", 16, "epoll"), ("faas", 16, "epoll"), ("waves", 64, "uring")}
CASES = [
    pytest.param(name, cpus, driver, marks=[] if (name, cpus, driver) in IN_CI else [extended])
    for name in WORKLOADS
    for cpus in (16, 64)
    for driver in ("uring", "epoll")
]
IDLE_SECONDS = 3


def all_cores(cpus, driver="auto"):
    return [*machine(cpus, driver), f"RINGWISE_CORES=0-{cpus - 1}"]


def has_io_uring():
    """A run of the tests under a filter that refuses io_uring must be able to fall back."""
    return "epoll" not in subprocess.run([DHT, "doctor"], capture_output=True, text=True, check=False).stdout


def uses_io_uring(process):
    links = subprocess.run(["ls", "-l", f"/proc/{process.pid}/fd"], capture_output=True, text=True, check=False).stdout
    return "[io_uring]" in links


def anonymous_mib(process):
    return number(f"/proc/{process.pid}/status", "RssAnon") / 1024


@pytest.mark.parametrize(("name", "cpus", "driver"), CASES)
def test_a_program_works_with_bounded_resources_per_core(name, cpus, driver, tmp_path):
    # Since Linux 6.14, the usual limit on locked memory has room for the rings of only one program with 64 cores. The
    # server must get them, but loadgen and the successor of an upgrade may fall back to epoll.
    wants_io_uring = driver == "uring" and has_io_uring()
    with WORKLOADS[name](all_cores(cpus, "auto" if driver == "uring" else driver), tmp_path) as process:
        assert uses_io_uring(process) == wants_io_uring
        assert len(core_sleeps(process)) == cpus
        assert anonymous_mib(process) < 16 + 3 * cpus
        until(lambda: len(os.listdir(f"/proc/{process.pid}/fd")) < 24 * cpus, "connections to close")
        assert sum(file.stat().st_size for file in tmp_path.rglob("*.log")) < 300 << 20
        # Every core reads the start of every log, but only one core may search a log's unused space.
        assert number(f"/proc/{process.pid}/io", "rchar") < (140 << 20) + cpus**2 * (200 << 10)


@extended
@pytest.mark.parametrize("driver", ["auto", "epoll"])
@pytest.mark.parametrize("cpus", [16, 64])
def test_scheduler_nodes_keep_to_one_core(cpus, driver, monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", str(cpus))
    monkeypatch.setenv("RINGWISE_IO", driver)
    with Scheduler(*STABLE_LEASES, workers=1) as scheduler:
        jobs = [scheduler.send("true", interpreter="sh") for _ in range(cpus)]
        assert {scheduler.wait(job)["state"] for job in jobs} == {"finished"}
        assert len(core_sleeps(scheduler.process)) == 1


@extended
@pytest.mark.parametrize("name", WORKLOADS)
def test_idle_cores_sleep_and_take_little_memory(name, tmp_path):
    with WORKLOADS[name](all_cores(64), tmp_path) as process:

        def most_cores_sleep():
            before = core_sleeps(process)
            time.sleep(IDLE_SECONDS)
            return sum(core_sleeps(process)) - sum(before) < 32

        until(most_cores_sleep, "a period in which most cores never wake")
        assert anonymous_mib(process) / 64 < 4, "docs/operate/sizing.md promises this bound"


@extended
def test_requests_to_a_gathered_node_wake_no_other_core(tmp_path):
    options = ["--data", tmp_path, "--max-memory", "1gb"]
    with Server(*options, under=machine(130)) as server:
        until_steady(lambda: core_sleeps(server.process)[1:], 1.5)
        before = core_sleeps(server.process)[1:]
        assert len(before) == 129
        for index in range(100):
            with redis.Redis(*server.resp) as client:
                assert client.set(index, "value", ex=1000)
        assert sum(core_sleeps(server.process)[1:]) - sum(before) < 4 * len(before)


def test_a_sleep_directly_after_work_counts_as_idle_time():
    with Server(under=machine(1)) as server:

        def idle_us():
            lines = requests.get(f"http://{server.keys['metrics']}/metrics", timeout=WAIT_SECONDS_MAX).text.splitlines()
            return sum(float(line.split()[1]) * 1e6 for line in lines if line.startswith("reactor_idle_seconds_total"))

        def has_counted_a_sleep():
            before = idle_us()
            time.sleep(0.2)
            return idle_us() - before > 150_000

        until(lambda: all(has_counted_a_sleep() for _ in range(3)), "the idle time to grow")


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[] if name == "waves" else [extended]) for name in WORKLOADS if name != "bank"]
)
def test_few_descriptors_lower_the_default_cores(name, tmp_path):
    with WORKLOADS[name](machine(192, files=1024), tmp_path) as process:
        assert len(core_sleeps(process)) == 16
        assert "using 16 of 192 CPUs: to use more, raise the hard limit on open files" in process.logged()


def test_a_service_of_the_library_keeps_its_cores(tmp_path):
    """A user's `on_recover` may be unable to handle another number."""
    with Process([*machine(6, files=256), EXAMPLES / "bank", "127.0.0.1:0", tmp_path]) as process:
        until(lambda: "runs on" in process.logged(), "the start")
        assert len(core_sleeps(process)) == 6


@pytest.mark.root
@pytest.mark.parametrize(
    ("file", "limit", "data", "cores"),
    [
        ("cpu.max", "250000 100000", 0, 3),
        ("memory.max", 256 << 20, "166mb", 1),
        ("memory.max", 512 << 20, "256mb", 4),
        ("memory.max", 512 << 20, "512mb", 2),
        ("memory.max", 512 << 20, 0, 2),
    ],
)
def test_a_small_container_lowers_the_default_cores(file, limit, data, cores, tmp_path):
    """The server sees a directory of the test in place of its control group."""
    (tmp_path / file).write_text(str(limit))
    container = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /sys/fs/cgroup && exec "$@"', tmp_path]
    with Server(*AS_CLUSTER, "--max-memory", data, under=[*container, *machine(64)]) as server:
        assert len(core_sleeps(server.process)) == len(server.cores) == cores


@pytest.mark.parametrize(("under", "cores"), [(machine, 8), pytest.param(all_cores, 64, marks=extended)])
def test_a_small_cache_can_use_all_its_memory(under, cores):
    with Server(*AS_CLUSTER, "--max-memory", "2mb", under=under(64)) as server, redis.Redis(*server.resp) as client:
        assert len(server.cores) == cores
        client.config_set("maxmemory-policy", "allkeys-lru")
        for index in range(300):
            client.set(index, "v" * 10_000)
        assert 180 < client.dbsize() < 210
        # LRU counts whole seconds, so the large key could otherwise be evicted in place of an older one.
        time.sleep(1)
        assert client.append("large", "v" * 500_000) == client.strlen("large")


@pytest.mark.parametrize(("options", "cores"), [(["--replica-max", 4], 16), pytest.param([], 260, marks=extended)])
def test_every_core_of_the_balancer_may_send_requests(options, cores):
    with Balancer("--replicas", 1, *options, under=machine(cores)) as balancer:
        assert len(core_sleeps(balancer.process)) == cores
        assert {balancer.ask("GET", "/home")[0] for _ in range(20)} == {200}


@extended
def test_faas_has_a_slot_for_each_cpu_but_fewer_cores():
    server = Faas(mode="local")
    server.command[:0] = machine(24)
    with server:
        assert len(core_sleeps(server.process)) == 16
        until(lambda: sum_of(server, "faas_slots") == 24, "all slots")


@extended
def test_faas_keeps_its_tasks_when_the_default_cores_shrink(tmp_path):
    def start(under):
        server = Faas("--data", tmp_path, "--workers", 1, mode="local", store=None)
        server.command[:0] = under
        return server

    def submit():
        return [server.execute(function, -index, headers={"Idempotency-Key": str(index)}) for index in range(100)]

    with start(all_cores(24)) as server:
        function = server.register(abs)
        tasks = submit()
    for under in machine(24), machine(24, files=256):
        with start(under) as server:
            assert [server.result(task)[1] for task in tasks] == list(range(100))
            assert submit() == tasks
