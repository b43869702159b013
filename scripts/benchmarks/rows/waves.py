"""The rows of waves: the messages that one wave sends."""

from functools import partial

from support.ports import address
from support.waiting import until

from benchmarks.clients import Http
from benchmarks.ratios import Sample
from benchmarks.setups import Experiment, Setup
from benchmarks.testbed import Server, Testbed, announced

PROPERTIES = ("termination", "decision", "dependence", "bound")


def grid(bed: Testbed, _name: str, units: int = 16) -> Server:
    options = f"up --port 0 --family grid --units {units} --balancer none"
    process = bed.serve([bed.tools["waves"], *options.split()])
    host, port = address(announced(process, r"READY .*http=(\S+) .*\n")[1])
    return Server([process], port, "http", host)


def wave(algorithm: str, _bed: Testbed, server: Server) -> Sample:
    """Runs one wave, which must have all properties of a wave algorithm."""
    client = Http(server.address)
    name = client.json("POST", f"/waves?algorithm={algorithm}&purpose=count")["wave"]
    [report] = until(lambda: [each for each in client.json("GET", "/state")["reports"] if each["wave"] == name], name)
    assert all(report[each] == "held" for each in PROPERTIES), report
    return {"messages": report["messages"], "messages per link": report["messages"] / report["links"]}


SETUPS = [
    Setup("a grid of 16 units", ["waves"], grid, [
        Experiment(f"waves-{name.lower()}", f"one wave of {name}", partial(wave, name.lower()), "")
        for name in ("Echo", "Finn")
    ]),
]  # fmt: skip
