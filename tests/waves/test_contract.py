"""A client that knows only the contract's messages, to units on cores and to units that are processes of their own."""

import json
import os
import signal
import threading
import time
import urllib.request

import pytest

from support.process_tree import alive, cpu_ticks
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until, until_steady
from waves.server import Waves, kill, listens, message, names, units_of

pytestmark = pytest.mark.quick

ALL = sorted(f"unit-{index}" for index in range(8))
MODES = {"cores": (), "processes": ("--processes",)}


@pytest.fixture(params=MODES)
def mode(request):
    return MODES[request.param]


@pytest.fixture
def net(mode):
    with Waves("--balancer", "none", *mode, "--edge-timeout", "20s") as net:
        yield net


def test_processes_listen_below_the_ephemeral_ports():
    with Waves("--processes") as net:
        assert len(set(net.ports)) == 8 and max(net.ports) < 32768, net.ports


def test_a_unit_says_what_it_is_and_takes_tasks(net):
    specs = net.get("/specs", net.ports[1])
    assert list(specs) == ["load", "cpu", "children", "name", "port"], specs
    assert specs["name"] == "unit-1" and specs["port"] == net.ports[1] and specs["load"] == 0, specs
    assert net.get("/add_task", net.ports[1]) == {"status": "ok"}
    assert net.get("/specs", net.ports[1])["load"] == 1
    assert net.ask("POST", f"/rebalance?target={net.ports[2]}", net.ports[1]) == {"status": "ok"}
    assert net.loads()[1:3] == [0, 1]
    assert net.ask("POST", f"/rebalance?target={net.ports[2]}", net.ports[1]) == {"status": "error"}


def test_an_echo_brings_everybody_once(net):
    assert names(net.get("/echo")) == ALL
    assert names(net.get("/echo", net.ports[5])) == ALL
    assert net.get("/avg-disbalance") == {"load": 0.0}


def test_results_are_broadcast_one_for_each_wave_also_when_waves_overlap(net):
    with net.socket() as one, net.socket() as other:
        for port in net.ports:
            assert net.get(f"/echo_ws?receiver=ws://localhost:{port}/ws")["status"] == "success"
        for socket in (one, other):
            heard = [message(socket) for _ in net.ports]
            assert {each["route"] for each in heard} == {"echo_back"}
            assert all(names(each["payload"]) == ALL for each in heard)
            assert sorted(each["payload"]["port"] for each in heard) == sorted(net.ports)


def test_a_wave_of_finns_gives_everybody_a_task(net):
    assert net.get("/finn_ws")["status"] == "success"
    until(lambda: sum(net.loads()) == 8, "the sum of loads rises by eight")
    assert net.loads() == [1] * 8


def test_a_client_at_a_units_socket_asks_for_an_echo_and_gets_its_tree(net):
    with net.socket(net.ports[3]) as socket:
        for _ in range(3):
            socket.send(json.dumps({"route": "echo", "purpose": "status"}))
        for _ in range(3):
            told = message(socket)
            assert told["route"] == "echo_back" and names(told["payload"]) == ALL, told
            assert told["payload"]["name"] == "unit-3", told


@pytest.mark.parametrize(
    "mode", [*MODES.values(), ("--receiver-hosts", "127.0.0.1")], ids=[*MODES, "receiver hosts"]
)
def test_an_echo_with_our_own_socket_as_sender_reaches_each_viewer_once(net):
    port = net.at.rsplit(":", 1)[1]
    with net.socket() as viewer, net.socket() as other, net.socket(net.ports[3]) as unit:
        for number, (asker, host) in enumerate([(unit, "localhost"), (viewer, "127.0.0.1"), (unit, "127.0.0.1")]):
            asker.send(json.dumps({"route": "echo", "sender": f"ws://{host}:{port}/ws", "purpose": str(number)}))
            for socket in {asker, viewer, other}:
                tree = message(socket)
                assert (tree["purpose"], names(tree["payload"])) == (str(number), ALL), tree
        # The tree must also arrive when the asker does not wait for it.
        unit.send(json.dumps({"route": "echo", "sender": f"ws://localhost:{port}/ws", "purpose": "last"}))
        unit.close()
        assert message(viewer)["purpose"] == "last"


def test_counters_never_decrease(mode):
    def counters(net):
        with urllib.request.urlopen(f"http://{net.at}/metrics", timeout=WAIT_SECONDS_MAX) as page:
            lines = page.read().decode().splitlines()
        kinds = dict(line.split()[2:4] for line in lines if line.startswith("# TYPE "))
        samples = [line.rsplit(" ", 1) for line in lines if line and not line.startswith("#")]
        return {name: float(value) for name, value in samples if kinds.get(name.split("{")[0]) == "counter"}

    def check(net, replaces):
        first, second = net.ports[:2]
        steps = [f"/tasks?unit={second}&count=5", "/waves?algorithm=finn&purpose=tasks", f"/kill?unit={second}"]
        steps += ["/waves", f"/revive?unit={second}", f"/cut?a={first}&b={second}", "/waves"]
        before = counters(net)
        for step in steps + ["/topology"] * replaces:
            request = urllib.request.Request(f"http://{net.at}{step}", b'{"name":"a"}' * (step == "/topology"))
            urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX).close()
            net.get("/echo")
            after = counters(net)
            assert [name for name in before if after.get(name, -1) < before[name]] == [], (step, before, after)
            before = after
        assert sum(value for name, value in before.items() if name.startswith("waves_over_total")) > 0, before

    with Waves("--balancer", "none", *mode, "--edge-timeout", "300ms") as net:
        check(net, "--processes" not in mode)


def test_nonsense_at_a_socket_costs_nobody_anything(net):
    with net.socket(net.ports[0]) as socket:
        for nonsense in ["", "{", "[]", "7", '{"route":7}', '{"route":"echo_back","payload":{"port":-1}}']:
            socket.send(nonsense)
        for nonsense in [b"", b"RWT1", b"RWT1" + bytes(40), bytes(range(256)) * 8]:
            socket.send(nonsense)
    for sender in net.ports:
        with net.socket(net.ports[0]) as socket:
            told = {"route": "echo_back", "sender": sender, "payload": {"port": sender}, "wave": "9.9"}
            socket.send(json.dumps(told))
    assert names(net.get("/echo")) == ALL


def test_tasks_are_balanced_by_waves(mode, tmp_path):
    settings = tmp_path / "settings.json"
    settings.write_text(json.dumps({"max_cpu": 75, "task_time": 600, "rebalance_interval": 0.2}))
    with Waves("--settings", settings, *mode) as net:
        for _ in range(12):
            net.get("/add_task", net.ports[0])
        # The loads are read one by one, so a moving task can be missed or counted twice.
        until(lambda: max(loads := net.loads()) <= 4 and sum(loads) == 12, "12 tasks remain, at most 4 per unit")


def test_each_unit_is_a_process_and_one_that_is_killed_is_missed_and_comes_back():
    with Waves("--balancer", "none", "--processes", "--edge-timeout", "2s") as net:
        units = units_of(net.process.pid)
        assert len(units) == 8, units
        victim = next(pid for pid in units if listens(pid, net.ports[7]))
        with net.socket() as socket:
            # Stopped, it is silent; a wave over it ends all the same and lacks it.
            os.kill(victim, signal.SIGSTOP)
            net.get("/echo_ws")
            told = message(socket)
            assert names(told["payload"]) == [name for name in ALL if name != "unit-7"], told
            os.kill(victim, signal.SIGCONT)
            threading.Timer(0.01, kill, [victim]).start()
            for _ in range(20):
                net.get("/echo_ws")
            heard = [names(message(socket)["payload"]) for _ in range(20)]
        assert all(len(set(each)) == len(each) and set(each) <= set(ALL) for each in heard), heard
        until(lambda: not alive([victim]), "it was killed")
        until(lambda: names(net.get("/echo")) == [n for n in ALL if n != "unit-7"], "it is known to be dead")
        assert net.ask("POST", f"/revive?unit={net.ports[7]}") == {"status": "ok"}
        until(lambda: names(net.get("/echo")) == ALL, "it is there again")
        assert net.ask("POST", f"/kill?unit={net.ports[6]}") == {"status": "ok"}
        until(lambda: len(units_of(net.process.pid)) == 7, "its process is gone")


def test_nothing_is_left_when_it_is_killed():
    with Waves("--processes") as net:
        units = units_of(net.process.pid)
        assert len(units) == 8, units
        kill(net.process.pid)
        net.process.wait()
        until(lambda: not alive(units), "units end with who started them")


def test_a_second_interrupt_is_not_needed():
    with Waves("--processes") as net:
        net.process.send_signal(signal.SIGINT)
        assert net.process.wait(WAIT_SECONDS_MAX) == 0


def test_an_idle_network_uses_no_processor():
    with Waves("--family", "grid", "--units", "400", "--unit-ports", "8") as net:
        until_steady(lambda: cpu_ticks(net.process.pid))
        before = cpu_ticks(net.process.pid)
        time.sleep(10)
        spent = (cpu_ticks(net.process.pid) - before) / os.sysconf("SC_CLK_TCK")
        # A tick of the kernel's count is a thousandth of these ten seconds: one may fall on us by chance.
        assert spent <= 0.02, spent
