"""Tests that remote workers keep their tasks while the service restarts or fails over, and that labels select workers.

When a task starts, it connects to a socket of the test. It then runs until the test sends it a byte. The number of
connections therefore shows how often tasks were really started. `--full` adds an outage of three minutes.
"""

import contextlib
import os
import signal
import socket
import subprocess
import time

import pytest
from redis import Redis as RedisClient
from ringwise import Client
from support.ports import free_ports
from support.process_tree import descendants
from support.processes import freeze
from support.programs import FAAS
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.dispatcher import Worker
from faas.pickling import by_value
from faas.server import Faas, pickled

LARGE = 8_000_000


def gated(port, size):
    import socket

    with socket.create_connection(("127.0.0.1", port)) as gate:
        gate.recv(1)
    return b"x" * size


class Rig(contextlib.ExitStack):
    """The processes of one test, and the socket to which its tasks connect."""

    def __init__(self):
        super().__init__()
        self.gate = self.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.gate.settimeout(WAIT_SECONDS_MAX)
        self.port = self.gate.getsockname()[1]

    def service(self, store):
        """Starts a service that keeps its ports when it restarts.

        The drain timeout is so long that the test fails if a shutdown waits for a running task.
        """
        http, dispatch = map(str, free_ports(2))
        limits = ["--max-attempts", "1", "--drain-timeout", "10m"]
        faas = Faas("--dispatch-port", dispatch, *limits, store=store)
        faas.command[faas.command.index("--port") + 1] = http
        self.callback(faas.start().kill)
        return faas

    def worker(self, *words, **options):
        return self.enter_context(Worker(*words, "--allow-network", **options))

    def started(self):
        """Waits for the next start of a task, and returns the task's connection."""
        connection = self.enter_context(self.gate.accept()[0])
        connection.settimeout(WAIT_SECONDS_MAX)
        return connection

    def start_task(self, faas, size=1):
        return faas.execute(faas.register(gated), self.port, size), self.started()

    def assert_no_other_start(self):
        self.gate.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            self.gate.accept()
            raise AssertionError("a task was started again")


def dispatch(faas):
    return "tcp://{}:{}".format(*faas.dispatch)


def workers(faas):
    return faas.get("/workers").json()["workers"]


def finish(connection):
    connection.sendall(b"!")
    assert connection.recv(1) == b""


def test_tasks_and_results_survive_kill_and_sigterm(stores, full):
    with Rig() as rig:
        faas = rig.service(stores.new_durable())
        rig.worker(dispatch(faas), slots=4)
        client = Client(faas.base)
        with_data = client.function(timeout=600)(by_value(gated)).submit(rig.port, LARGE)
        with_data_gate = rig.started()
        unread, unread_gate = rig.start_task(faas)
        large, large_gate = rig.start_task(faas, LARGE)
        long, long_gate = rig.start_task(faas)

        freeze(faas.process)
        finish(unread_gate)
        faas.kill()
        finish(large_gate)
        finish(with_data_gate)
        if full:
            time.sleep(180)
        faas.command += ["--cores", str(min(os.sched_getaffinity(0)))]
        faas.start()
        assert faas.result(unread) == ("COMPLETED", b"x")
        assert faas.result(large) == ("COMPLETED", b"x" * LARGE)
        assert with_data.result(WAIT_SECONDS_MAX) == b"x" * LARGE
        client.shutdown()

        faas.stop()
        del faas.command[-2:]
        faas.start()
        until(lambda: [worker["tasks"] for worker in workers(faas)] == [1])
        finish(long_gate)
        assert faas.result(long) == ("COMPLETED", b"x")
        assert faas.get(f"/status/{long}").json()["attempts"] == 1
        rig.assert_no_other_start()


@pytest.mark.parametrize(("is_kept", "status"), [(True, 200), (False, 404)], ids=["cancelled", "forgotten"])
def test_worker_stops_tasks_that_were_cancelled_or_forgotten(stores, is_kept, status):
    with Rig() as rig:
        faas = rig.service(stores.new_durable())
        worker = rig.worker(dispatch(faas), slots=1, mode="--push")
        task, gate = rig.start_task(faas)
        freeze(worker.process)
        faas.kill()
        if not is_kept:
            faas.command[faas.command.index("--store") + 1] = stores.new()
        assert faas.start().delete(f"/task/{task}").status_code == status
        worker.process.send_signal(signal.SIGCONT)
        assert gate.recv(1) == b"", "the task's process should be killed"
        assert faas.call(faas.register(abs), -2) == ("COMPLETED", 2)
        faas.stop()
        rig.assert_no_other_start()


def test_task_follows_its_worker_between_services_on_one_redis():
    with Redis() as redis, Rig() as rig:
        services = [rig.service("redis://{}:{}".format(*redis.resp)) for _ in range(4)]
        addresses = [dispatch(faas) for faas in services]
        rig.worker(",".join(addresses[:2]), *addresses[2:])
        last = services[-1]
        long, long_gate = rig.start_task(last)
        for faas, fault in zip(services, [signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP]):
            task, gate = rig.start_task(last, LARGE)
            faas.process.send_signal(fault)
            if fault == signal.SIGTERM:
                assert faas.process.wait(WAIT_SECONDS_MAX) == 0
            finish(gate)
            assert last.result(task) == ("COMPLETED", b"x" * LARGE), fault
        services[2].process.send_signal(signal.SIGCONT)
        services[2].stop()
        finish(long_gate)
        assert last.result(long) == ("COMPLETED", b"x")
        rig.assert_no_other_start()


def test_worker_leaves_a_service_that_has_lost_the_store():
    with Redis() as redis, Rig() as rig:
        admin = rig.enter_context(RedisClient(*redis.resp))
        admin.execute_command("ACL SETUSER first on >secret ~* &* +@all")
        first = rig.service("redis://first:secret@{}:{}".format(*redis.resp))
        second = rig.service("redis://{}:{}".format(*redis.resp))
        rig.worker(dispatch(first), dispatch(second))
        task, gate = rig.start_task(second)
        admin.execute_command("ACL DELUSER first")
        finish(gate)
        assert second.result(task) == ("COMPLETED", b"x")
        rig.assert_no_other_start()


def test_task_waits_for_a_worker_with_its_label(stores):
    with Rig() as rig:
        faas = rig.service(stores.new())
        function = faas.post("/register_function", json={"name": "f", "payload": pickled(abs), "queue": "gpu"}).json()
        task = faas.execute(function["function_id"], -3)
        assert "--label gpu" in faas.get(f"/status/{task}").json()["missing"]
        closed = f"127.0.0.1:{free_ports(1)[0]}"
        rig.worker(closed, dispatch(faas), "--label", "ssd,gpu", "--label", "ssd")
        assert faas.result(task) == ("COMPLETED", 3)
        assert [worker["labels"] for worker in workers(faas)] == [["gpu", "ssd"]]
        for words, error in [([closed, "--label", "a b"], "without spaces"), ([closed, f"tls://{closed}"], "or none")]:
            command = [FAAS, "worker", "1", *words]
            refused = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)
            assert refused.returncode == 2 and error in refused.stderr, refused


def print_and_exit(port):
    import os
    import socket

    with socket.create_connection(("127.0.0.1", port)) as gate:
        gate.recv(1)
    print("last words")
    os._exit(3)


def test_a_worker_that_learns_late_of_a_slots_exit_keeps_its_output():
    with Rig() as rig:
        faas = rig.service("memory")
        worker = rig.worker(dispatch(faas)).process
        future = rig.enter_context(Client(faas.base)).submit(by_value(print_and_exit), rig.port)
        gate = rig.started()
        before = descendants(worker.pid)
        # An unread answer of the zygote makes the worker read from the zygote before it sees the slot's socket close.
        for pid in before:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(0.6)  # The worker asks for output every 0.2 s.
        freeze(worker)
        for pid in before:
            os.kill(pid, signal.SIGCONT)
        time.sleep(0.2)
        gate.sendall(b"x")
        until(lambda: len(descendants(worker.pid)) < len(before), "the slot to end")
        time.sleep(0.2)  # The worker should find the exit and the output in one read.
        worker.send_signal(signal.SIGCONT)
        assert "exit status 3" in str(future.exception(WAIT_SECONDS_MAX))
        assert future.output == "last words\n"
