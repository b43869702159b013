"""A balancer that is reconfigured, reloaded and replaced by a new program while clients ask it: nobody may notice.

And whichever process of it is killed with SIGKILL, at whatever moment of an upgrade: nothing is left behind.
With --full, there are ten times as many reconfigurations and upgrades.
"""

import concurrent.futures
import contextlib
import os
import random
import select
import shlex
import signal
import socket
import subprocess
import tempfile
import threading
import time

import pytest

from balancer.load import Load
from balancer.server import Balancer
from support.process_tree import alive, command_of, descendants, read
from support.processes import Process
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

UNIT = ROOT / "scripts/packages/units/balancer.service"
UPGRADE_FAILED = "this process keeps serving"


def test_upgrades_under_load_cost_no_request_and_replicas_live_on(full):
    with Balancer("--replicas", "3", "--drain-timeout", "10s") as balancer:
        balancer.settled(3)
        load = Load(balancer.http, 50)
        replicas = sorted(balancer.child_pids().values())

        def run():
            for _ in range(20 if full else 2):
                load.await_responses(200)
                balancer.upgrade()
                assert alive(replicas) == replicas, "replicas live through it"
                assert balancer.names() == ["Server-1", "Server-2", "Server-3"]
                balancer.settled(3)

        load.run(run)
        assert not load.failed, load.failed[:5]
        # The one that took over is as good as the first: it replaces and removes what it did not start.
        os.kill(replicas[0], signal.SIGKILL)
        until(lambda: not alive(replicas[:1]), "it ends")
        balancer.settled(3)
        status, body = balancer.json("DELETE", "/rm", {"n": 1, "hostnames": ["Server-3"]})
        assert status == 200 and body["message"]["replicas"] == ["Server-1", "Server-2"], body
        status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": ["S9"]})
        assert status == 200 and body["message"]["replicas"][-1] == "S9", body


def test_replicas_survive_an_upgrade_while_the_supervisor_is_stalled():
    with Balancer("--replicas", "2") as balancer:
        balancer.settled(2)
        replicas = balancer.child_pids()
        os.kill(balancer.keeper, signal.SIGSTOP)
        try:
            balancer.process.send_signal(signal.SIGUSR2)
            # The old process must stay until the supervisor has confirmed the adoptions.
            with pytest.raises(subprocess.TimeoutExpired):
                balancer.process.wait(2)
        finally:
            os.kill(balancer.keeper, signal.SIGCONT)
            balancer.await_successor()
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0
        assert balancer.json("POST", "/add", {"n": 1})[0] == 200
        assert replicas.items() < balancer.child_pids().items()


def test_reconfigurations_under_load_cost_no_request(full):
    with Balancer("--replicas", "3", "--drain-timeout", "10s") as balancer:
        balancer.settled(3)
        load, names = Load(balancer.http, 50), []

        def run():
            for number in range(100 if full else 10):
                if len(balancer.names()) < 6 and (random.random() < 0.5 or len(balancer.names()) < 3):
                    status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": [f"R{number}"]})
                else:
                    status, body = balancer.json("DELETE", "/rm", {"n": 1})
                assert status == 200, body
                names.append(body["message"]["N"])

        load.run(run)
        assert not load.failed, load.failed[:5]


def test_the_control_interface_answers_through_an_upgrade():
    """Who asks to add while another program takes over is answered by one of the two, and is heeded by the next."""
    with Balancer("--replicas", "2") as balancer:
        balancer.settled(2)
        stop, told = threading.Event(), []

        def ask():
            number = 0
            while not stop.is_set():
                number += 1
                told.append(balancer.json("POST", "/add", {"n": 1, "hostnames": [f"A{number}"]}))
                told.append(balancer.json("DELETE", "/rm", {"n": 1, "hostnames": [f"A{number}"]}))

        with concurrent.futures.ThreadPoolExecutor() as pool:
            asking = pool.submit(ask)
            try:
                until(lambda: told or asking.done(), "the first response")
                balancer.upgrade()
            finally:
                stop.set()
        asking.result()
        wrong = [each for each in told if each[0] != 200]
        assert not wrong and len(told) >= 2, wrong[:3]
        names = balancer.names()
        assert names == ["Server-1", "Server-2"], (names, told[-4:])


def test_a_new_program_that_does_not_start_changes_nothing():
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write("replicas = 2\n")
        file.flush()
        with Balancer("--config", file.name) as balancer:
            balancer.settled(2)
            replicas = balancer.child_pids()
            load = Load(balancer.http, 10)

            def run():
                file.write("nonsense = true\n")
                file.flush()
                os.kill(balancer.process.pid, signal.SIGUSR2)
                until(lambda: UPGRADE_FAILED in balancer.process.logged(), "the upgrade to fail")
                load.await_responses(100)
                assert balancer.process.poll() is None
                assert balancer.child_pids() == replicas
                programs = lambda: {pid for pid in descendants(balancer.process.pid) if "serve" in command_of(pid)}
                until(lambda: programs() == {balancer.keeper}, "the other is gone, and no zombie")

            load.run(run)
            assert not load.failed, load.failed[:5]
            status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": ["S5"]})
            assert status == 200, body


def test_systemd_knows_the_new_process_before_the_old_one_ends():
    """It would stop the unit else. Nobody listens at the replica's port, so READY is late."""
    with (
        tempfile.TemporaryDirectory() as folder,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd,
        socket.socket() as nobody,
    ):
        nobody.bind(("127.0.0.1", 0))
        systemd.bind(f"{folder}/notify")
        systemd.settimeout(WAIT_SECONDS_MAX)
        replica = f"127.0.0.1:{nobody.getsockname()[1]}"
        env = {"NOTIFY_SOCKET": f"{folder}/notify"}
        with Balancer("--driver", "static", "--replica-address", replica, env=env) as balancer:
            first = balancer.process.pid
            assert [systemd.recv(100) for _ in range(2)] == [b"MAINPID=%d" % first, b"READY=1"]
            os.kill(first, signal.SIGUSR2)
            try:
                assert balancer.process.wait(timeout=WAIT_SECONDS_MAX) == 0
                systemd.setblocking(False)
                told = systemd.recv(100)
            finally:
                balancer.await_successor()
            assert told == b"MAINPID=%d" % balancer.pid, told


def test_systemd_can_stop_a_balancer_that_has_ended_by_itself():
    [line] = [line for line in UNIT.read_text().splitlines() if line.startswith("ExecStop=")]
    command = shlex.split(line.removeprefix("ExecStop="))
    with Balancer("--replicas", "1") as balancer:
        stopping = Process(command, env={"MAINPID": str(balancer.process.pid)})
        assert (balancer.process.wait(timeout=WAIT_SECONDS_MAX), stopping.wait(timeout=WAIT_SECONDS_MAX)) == (0, 0)
    assert subprocess.run(command, env={}, timeout=WAIT_SECONDS_MAX, check=False).returncode == 0


def running_in(folder):
    """Returns the processes that have this working directory. It identifies them even after their parent has died."""
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            if os.readlink(f"/proc/{pid}/cwd") == str(folder):
                found.append(int(pid))
    return found


@pytest.mark.parametrize("victim", ["old", "new", "keeper"])
def test_killed_at_any_moment_of_an_upgrade_nothing_is_left(victim, tmp_path, full):
    """The old program, the new one or the keeper, some milliseconds into an upgrade; then all that is left is ended."""
    for _ in range(20 if full else 2):
        wait = random.uniform(0, 0.15)
        with Balancer("--replicas", "2", "--drain-timeout", "1s", folder=tmp_path) as balancer:
            balancer.settled(2)
            first, keeper = balancer.process.pid, balancer.keeper
            assert set(running_in(tmp_path)) == {first, keeper, *balancer.child_pids().values()}
            # A process that the keeper has just forked also has the balancer's command line, but another name.
            programs = lambda: [pid for pid in running_in(tmp_path) if read(pid, "comm") == "balancer\n" and "serve" in command_of(pid)]
            os.kill(first, signal.SIGUSR2)
            time.sleep(wait)
            chosen = {"old": first, "new": [first, *(set(programs()) - {first})][-1], "keeper": keeper}[victim]
            with contextlib.suppress(ProcessLookupError):
                os.kill(chosen, signal.SIGKILL)
            # Whoever is left serves, or ends by itself; then it is ended. The output is readable when the new program
            # has printed READY, or when both programs have exited.
            has_output = lambda: select.select([balancer.process.stdout], [], [], 0)[0]
            until(lambda: has_output() or UPGRADE_FAILED in balancer.process.logged(), "the outcome of the upgrade")
            for pid in programs():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            balancer.process.wait(WAIT_SECONDS_MAX)
            left = lambda: [(pid, command_of(pid)) for pid in running_in(tmp_path)]
            until(lambda: not left(), lambda: f"{victim} killed after {wait:.3f} s; left: {left()}")


def test_a_reload_changes_what_may_change_and_says_what_may_not():
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write('key = "path"\nring = "rendezvous"\nqueue-timeout = "5s"\n')
        file.flush()
        with Balancer("--config", file.name) as balancer:
            balancer.settled(3)
            file.seek(0)
            file.truncate()
            file.write('key = "path"\nring = "slots512"\nslots512-pair = 1\nreplicas = 7\ndocker-port = 99\nreplica-command = "false"\n')
            file.flush()
            status, body = balancer.json("POST", "/reload", port=balancer.admin)
            held = body["message"]["held_back"]
            assert status == 200 and len(held) == 3, body
            assert "replica-command stays the same" in held[0], held
            assert "docker-port stays 5000" in held[1] and "replicas = 7 applies only at startup" in held[2], held
            _, told = balancer.json("GET", "/replicas", port=balancer.admin)
            assert told["ring"] == "slots512, pair 1" and len(told["replicas"]) == 3, told
            killed = min(balancer.child_pids().values())
            os.kill(killed, signal.SIGKILL)
            until(lambda: len({*balancer.child_pids().values()} - {killed}) == 3, "one like it replaces it")
            for each in range(20):
                assert balancer.ask("GET", f"/home?{each}")[0] == 200
            # By the signal it is the same; and what is wrong changes nothing.
            file.seek(0)
            file.truncate()
            file.write('ring = "maglev"\n')
            file.flush()
            os.kill(balancer.process.pid, signal.SIGHUP)
            until(lambda: balancer.json("GET", "/replicas", port=balancer.admin)[1]["ring"] == "maglev", "it is heard")
            file.write('prot = 7\n')
            file.flush()
            status, body = balancer.json("POST", "/reload", port=balancer.admin)
            assert status == 400 and 'there is no option "prot"' in body["message"], body
            assert balancer.ask("GET", "/home")[0] == 200
