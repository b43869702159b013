"""A balancer that is reconfigured, reloaded and replaced by a new program while clients ask it: nobody may notice.

And whichever process of it is killed with SIGKILL, at whatever moment of an upgrade: nothing is left behind.
RECONFIGURATIONS and UPGRADES in the environment say how many; a tenth of the full count is the default.
"""

import asyncio
import concurrent.futures
import os
import pathlib
import random
import shlex
import signal
import socket
import subprocess
import tempfile
import threading
import time
from unittest import mock

from balancer.server import Balancer
from support.process_tree import alive, command_of, descendants
from support.waiting import until
from balancer.test_load import Load

RECONFIGURATIONS = int(os.environ.get("RECONFIGURATIONS", "10"))
UPGRADES = int(os.environ.get("UPGRADES", "2"))
KILLED_UPGRADES = int(os.environ.get("KILLED_UPGRADES", "6"))

UNIT = pathlib.Path(__file__).parents[1] / "packages/units/balancer.service"


class Lines(threading.Thread):
    """READY lines of all processes that one balancer becomes."""

    def __init__(self, stream):
        super().__init__(daemon=True)
        self.stream, self.pids = stream, []
        self.start()

    def run(self):
        for line in self.stream:
            if line.startswith("READY balancer "):
                self.pids.append(int(line.rsplit("pid=", 1)[1]))


def parent(pid):
    with open(f"/proc/{pid}/stat") as file:
        return int(file.read().rsplit(")", 1)[1].split()[1])


def upgrade(balancer, lines, pid):
    """Lets process `pid` be replaced; gives the id of the next one, once the old one is gone."""
    count = len(lines.pids)
    os.kill(pid, signal.SIGUSR2)
    until(lambda: len(lines.pids) > count, "the new program says READY")
    until(lambda: not alive([pid]), "the old program ends")
    return lines.pids[-1]


def test_upgrades_under_load_cost_no_request_and_replicas_live_on():
    with Balancer("--replicas", "3", "--drain-timeout", "10s") as balancer:
        balancer.settled(3)
        lines, load = Lines(balancer.process.stdout), Load(balancer.http, 50)
        pids = [balancer.process.pid]
        replicas = sorted(balancer.child_pids().values())
        statuses = []

        def run():
            for _ in range(UPGRADES):
                time.sleep(0.3)
                pids.append(upgrade(balancer, lines, pids[-1]))
                assert alive(replicas) == replicas, "replicas live through it"
                assert balancer.names() == ["Server-1", "Server-2", "Server-3"]
                balancer.settled(3)
            statuses.append(balancer.process.wait(timeout=30))

        try:
            asyncio.run(load.run(run))
            print(f"    {UPGRADES} upgrades, {load.done} requests, {len(load.failed)} failed")
            assert not load.failed, load.failed[:5]
            assert statuses == [0], "the old program drains and ends well"
            assert load.done > 100
            # The one that took over is as good as the first: it replaces and removes what it did not start.
            os.kill(replicas[0], signal.SIGKILL)
            until(lambda: not alive(replicas[:1]), "it ends")
            balancer.settled(3)
            status, body = balancer.json("DELETE", "/rm", {"n": 1, "hostnames": ["Server-3"]})
            assert status == 200 and body["message"]["replicas"] == ["Server-1", "Server-2"], body
            status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": ["S9"]})
            assert status == 200 and body["message"]["replicas"][-1] == "S9", body
        finally:
            everything = list(keepers_below(replicas)) + replicas
            os.kill(pids[-1], signal.SIGTERM)
            until(lambda: not alive([pids[-1]]), "the last one ends")
        until(lambda: not alive(everything), f"processes are left: {alive(everything)}")


def keepers_below(replicas):
    """Keepers that own these replicas."""
    return {parent(pid) for pid in alive(replicas)} - {1}


def test_reconfigurations_under_load_cost_no_request():
    with Balancer("--replicas", "3", "--drain-timeout", "10s") as balancer:
        balancer.settled(3)
        load, names = Load(balancer.http, 50), []

        def run():
            for number in range(RECONFIGURATIONS):
                if len(balancer.names()) < 6 and (random.random() < 0.5 or len(balancer.names()) < 3):
                    status, body = balancer.json("POST", "/add", {"n": 1, "hostnames": [f"R{number}"]})
                else:
                    status, body = balancer.json("DELETE", "/rm", {"n": 1})
                assert status == 200, body
                names.append(body["message"]["N"])

        asyncio.run(load.run(run))
        print(f"    {RECONFIGURATIONS} reconfigurations, {load.done} requests, {len(load.failed)} failed")
        assert not load.failed, load.failed[:5]


def test_the_control_interface_answers_through_an_upgrade():
    """Who asks to add while another program takes over is answered by one of the two, and is heeded by the next."""
    with Balancer("--replicas", "2") as balancer:
        balancer.settled(2)
        lines, stop, told = Lines(balancer.process.stdout), threading.Event(), []
        first = balancer.process.pid

        def ask():
            number = 0
            while not stop.is_set():
                number += 1
                told.append(balancer.json("POST", "/add", {"n": 1, "hostnames": [f"A{number}"]}))
                told.append(balancer.json("DELETE", "/rm", {"n": 1, "hostnames": [f"A{number}"]}))

        owners = keepers_below(balancer.child_pids().values())
        with concurrent.futures.ThreadPoolExecutor() as pool:
            asking = pool.submit(ask)
            try:
                until(lambda: told or asking.done(), "the first response")
                last = upgrade(balancer, lines, first)
            finally:
                stop.set()
        try:
            asking.result()
            wrong = [each for each in told if each[0] != 200]
            assert not wrong and len(told) >= 2, wrong[:3]
            names = balancer.names()
            assert names == ["Server-1", "Server-2"], (names, told[-4:])
        finally:
            os.kill(last, signal.SIGTERM)
        until(lambda: not alive([last, *owners]), "all end")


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
                time.sleep(1.5)
                assert balancer.process.poll() is None
                assert balancer.child_pids() == replicas
                programs = lambda: {pid for pid in descendants(balancer.process.pid) if "serve" in command_of(pid)}
                until(lambda: programs() == keepers_below(replicas.values()), "the other is gone, and no zombie")

            asyncio.run(load.run(run))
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
        systemd.settimeout(30)
        replica = f"127.0.0.1:{nobody.getsockname()[1]}"
        with (
            mock.patch.dict(os.environ, NOTIFY_SOCKET=f"{folder}/notify"),
            Balancer("--driver", "static", "--replica-address", replica) as balancer,
        ):
            first, lines = balancer.process.pid, Lines(balancer.process.stdout)
            assert [systemd.recv(100) for _ in range(2)] == [b"MAINPID=%d" % first, b"READY=1"]
            os.kill(first, signal.SIGUSR2)
            assert balancer.process.wait(timeout=30) == 0
            systemd.setblocking(False)
            told = systemd.recv(100)
            until(lambda: lines.pids, "the new program says READY")
            os.kill(lines.pids[0], signal.SIGTERM)
            until(lambda: not alive(lines.pids), "it ends")
            assert told == b"MAINPID=%d" % lines.pids[0], told


def test_systemd_can_stop_a_balancer_that_has_ended_by_itself():
    [line] = [line for line in UNIT.read_text().splitlines() if line.startswith("ExecStop=")]
    command = shlex.split(line.removeprefix("ExecStop="))
    with Balancer("--replicas", "1") as balancer:
        stopping = subprocess.Popen(command, env={"MAINPID": str(balancer.process.pid)})
        assert (balancer.process.wait(timeout=30), stopping.wait(timeout=30)) == (0, 0)
    assert subprocess.run(command, env={}, timeout=30, check=False).returncode == 0


def test_killed_at_any_moment_of_an_upgrade_nothing_is_left():
    """The old program, the new one or the keeper, some milliseconds into an upgrade; then all that is left is ended."""
    for number in range(KILLED_UPGRADES):
        victim = ["old", "new", "keeper"][number % 3]
        wait = random.uniform(0, 0.15)
        balancer = Balancer("--replicas", "2", "--drain-timeout", "1s")
        balancer.__enter__()
        first = balancer.process.pid
        balancer.settled(2)
        lines = Lines(balancer.process.stdout)
        replicas = sorted(balancer.child_pids().values())
        (keeper,) = keepers_below(replicas)
        os.kill(first, signal.SIGUSR2)
        time.sleep(wait)
        programs = [first, *(pid for pid in descendants(first) if "serve" in command_of(pid) and pid != keeper)]
        chosen = {"old": first, "new": programs[-1], "keeper": keeper}[victim]
        seen = set(programs) | set(replicas) | {keeper}
        try:
            os.kill(chosen, signal.SIGKILL)
        except ProcessLookupError:
            pass
        # Whoever is left serves, or ends by itself; then it is ended.
        end = time.monotonic() + 3
        while time.monotonic() < end:
            seen |= set(lines.pids)
            for pid in list(seen):
                seen |= set(descendants(pid))
            time.sleep(0.05)
        for pid in alive([pid for pid in seen if "serve" in command_of(pid) and pid != keeper]):
            os.kill(pid, signal.SIGKILL)
        until(lambda: balancer.process.poll() is not None, "the first program is reaped")
        until(lambda: not alive(seen), f"{victim} killed after {wait:.3f} s; left: {[(p, command_of(p)) for p in alive(seen)]}")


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
