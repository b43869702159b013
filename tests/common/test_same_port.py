"""Different programs compete for one port. The Rust tests of each program check several processes of that program."""

import subprocess

from support.ports import claim
from support.processes import Process, first_line
from support.programs import BALANCER, DHT, FAAS, WAVES
from support.timeouts import WAIT_SECONDS_MAX

# The options choose free ports for the other listeners, or disable them.
SERVERS = {
    DHT: "serve --frame-port 0 --metrics-port 0 --durability memory",
    BALANCER: "serve --replicas 0 --admin-port 0",
    FAAS: "serve --mode pull --store memory --dispatch-port 0",
    WAVES: "up --page-port 0 --unit-ports 0",
}


def test_exactly_one_of_several_simultaneous_programs_gets_the_port():
    port = claim()
    started = [
        Process([program, *words.split(), "--port", port], stdout=subprocess.PIPE, text=True)
        for program, words in SERVERS.items()
    ]
    losers = [process for process in started if not first_line(process).startswith("READY")]
    assert len(losers) == len(started) - 1
    for loser in losers:
        assert loser.wait(WAIT_SECONDS_MAX) == 4
        assert f":{port}: another program listens there" in loser.logged()
