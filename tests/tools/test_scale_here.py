"""Tests scripts/scale on this machine, with nodes in network namespaces, and opens the report in Chromium.

Each run has a PID namespace of its own, so that leftover processes can be detected. One test generates results from a
known scalability curve, and checks that the report finds the parameters of that curve.
"""

import json
import os
import re
import subprocess
from xml.etree import ElementTree

import pytest
from support.browser import Browser
from support.process_tree import alive, command_of, descendants
from support.processes import Process
from support.programs import DHT, LOADGEN, PROGRAMS
from support.waiting import until

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("own_network")]

SECONDS_MAX = 120
WIDTHS = (390, 1280, 1920)
SCENARIO = """
question = "Does a run end well?"
placement = "ring"
load = { by = "loadgen", options = { connections = 4, duration = "2s" } }
step = [{ nodes = 1 }, { nodes = 2 }]
event = [{ second = 0.5, what = "stop", node = 0 }, { second = 1, what = "continue", node = 0 }]
"""
OF_PROGRAM = """
question = "Does it serve while a node is away?"
program = "{program}"
load = {{ by = "loadgen", options = {{ connections = 3, rate = "20", duration = "2s" }} }}
step = [{{ nodes = 3 }}]
event = [{{ second = 0.5, what = "kill", node = 2 }}, {{ second = 1, what = "restart", node = 2 }}]
"""
ROUNDS = """
question = "Are the steps repeated?"
rounds = 2
load = { by = "client", count = 100 }
step = [{ nodes = 1, clients = 1 }, { nodes = 1, clients = 2 }]
"""
SHARDS = """
question = "Does the cluster change under load?"
load = { by = "loadgen", options = { connections = 2, rate = "50", keys = 100, duration = "4s" } }
"""


@pytest.fixture
def scale(scale_program):
    """A function that runs the program, waits until none of its processes and namespaces is left, and returns its output."""
    holder = Process(["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sleep", "infinity"])
    # This is the first process of the PID namespace, so it adopts every orphan.
    [init] = until(lambda: [pid for pid in descendants(holder.pid) if command_of(pid)[0] == "sleep"], "the namespace")

    def run(*words, status=0, **environment):
        command, before = ["nsenter", f"--target={init}", "--pid", "--mount", scale_program, *words], spaces()
        done = subprocess.run(
            command, check=False, capture_output=True, text=True, timeout=SECONDS_MAX, env=os.environ | environment
        )
        assert done.returncode == status, (done.returncode, done.stdout, done.stderr)

        def left():
            return [*map(command_of, alive(descendants(init))), *spaces() - before]

        until(lambda: not left(), lambda: f"the end of {left()}")
        return done.stdout + done.stderr

    return run


def spaces():
    """Returns the network namespaces whose names match those that scripts/scale creates.

    Other namespaces are ignored, because other tests may be creating them at the same time.
    """
    listed = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout
    return set(re.findall(r"^(?:node|client)-\d+", listed, re.MULTILINE))


def check_report(report):
    """Checks that the report fits every width in both themes, and loads no external resources."""
    text = report.read_text()
    assert not re.search(r"<script|<link|<iframe|src=|url\(|@import", text), "the report must be self-contained"
    with Browser() as browser:
        for theme in ("light", "dark"):
            browser.ask("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": theme}])
            for width in WIDTHS:
                size = {"width": width, "height": 1000, "deviceScaleFactor": 1, "mobile": width < 500}
                browser.ask("Emulation.setDeviceMetricsOverride", **size)
                browser.ask("Page.navigate", url=f"file://{report}")
                browser.until("document.querySelectorAll('svg.chart').length >= 2", "charts are drawn")
                wide = browser.value("document.documentElement.scrollWidth")
                assert wide <= width, f"{wide} pixels at {width}"
                browser.picture(f"{theme}-{width}.png")
        assert browser.value("performance.getEntriesByType('resource').length") == 0
        assert not browser.wrong, browser.wrong


def test_the_report_recovers_a_known_scalability_curve(scale, tmp_path):
    def step(nodes):
        rate = 1000 * nodes / (1 + 0.05 * (nodes - 1) + 0.002 * nodes * (nodes - 1))
        more = {"operations": [], "doubts": [], "events": [], "timeline": [], "time": [], "files": []}
        return {"nodes": nodes, "cores": 1, "clients": nodes, "per_second": rate, **more}

    about = {"scenario": "known", "question": "", "on": "here", "environment": "", "machines": []}
    found = {**about, "steps": [step(nodes) for nodes in (1, 2, 4, 8, 16)]}
    (tmp_path / "findings.json").write_text(json.dumps(found))
    text = scale("report", tmp_path)
    for words in ("λ 1,000 ", "σ 0.0500 ", "κ 0.002000 ", "error is 0.0 %", "32 nodes: 7,058 operations/s"):
        assert words in text, (words, text)


def steps_in(folder):
    return json.loads((folder / "findings.json").read_text())["steps"]


def test_a_run_leaves_a_report_and_nothing_else(scale, tmp_path):
    scenario = tmp_path / "two.toml"
    scenario.write_text(SCENARIO)
    text = scale("run", scenario, "--on", "here", "--program", DHT, "--loadgen", LOADGEN, "--save", tmp_path)
    steps = steps_in(tmp_path)
    assert [step["nodes"] for step in steps] == [1, 2]
    assert all(step["per_second"] > 0 and len(step["events"]) == 2 for step in steps), steps
    assert "2 nodes, 1 core per node and 1 client" in text, text
    check_report(tmp_path / "report.html")
    assert "Does a run end well?" in ElementTree.parse(tmp_path / "charts.svg").getroot().itertext()


def test_options_set_the_sizes_of_the_classic_experiment(scale, tmp_path):
    scale("dht", "--nodes=2", "--count=100", "--clients=1,2", "--program", DHT, "--save", tmp_path)
    steps = steps_in(tmp_path)
    assert [(step["nodes"], step["operations"][0]["count"]) for step in steps] == [(2, 100), (2, 200)]
    assert "scripts/scale dht --nodes=2 " in (tmp_path / "report.html").read_text()


def test_rounds_repeat_the_steps_and_give_whiskers(scale, tmp_path):
    scenario = tmp_path / "rounds.toml"
    scenario.write_text(ROUNDS)
    scale("run", scenario, "--program", DHT, "--commit=0123abc", "--save", tmp_path)
    assert [step["clients"] for step in steps_in(tmp_path)] == [1, 2, 1, 2]
    assert "Commit 0123abc," in (tmp_path / "report.html").read_text()

    # A busy machine may have made some rounds invalid, which the chart omits if another round is valid.
    findings = json.loads((tmp_path / "findings.json").read_text())
    for step in findings["steps"]:
        step["doubts"] = []
    (tmp_path / "findings.json").write_text(json.dumps(findings))
    scale("report", tmp_path)
    assert "whiskers: lowest to highest round" in ElementTree.parse(tmp_path / "charts.svg").getroot().itertext()


@pytest.mark.parametrize(
    ("program", "file", "counter"),
    [
        ("balancer", "front-0", "balancer_answered_total"),
        ("faas", "front-0", "faas_tasks_accepted_total"),
        ("scheduler", "node-0", "scheduler_jobs"),
    ],
)
def test_every_program_is_started_and_serves_the_load(scale, tmp_path, program, file, counter):
    scenario = tmp_path / "three.toml"
    scenario.write_text(OF_PROGRAM.format(program=program))
    scale("run", scenario, "--program", PROGRAMS / program, "--save", tmp_path)
    [step] = steps_in(tmp_path)
    assert step["per_second"] > 0 and len(step["events"]) == 2, step
    metrics = (tmp_path / f"step-1/{file}.metrics").read_text()
    assert re.search(rf"^{counter}\S* [1-9]", metrics, re.MULTILINE), metrics


def run_shards(scale, folder, more):
    """Runs a scenario with shards, and returns the results of its only step.

    The scenario file and the output directory are given as relative paths, which must be resolved against the directory
    from which `scripts/scale` was called.
    """
    (folder / "shards.toml").write_text(SHARDS + more)
    scale("run", "shards.toml", "--program", DHT, "--save", "out", RINGWISE_SCALE_FROM=str(folder))
    [step] = steps_in(folder / "out")
    assert not any(errors["kind"] in ("missing", "wrong_value") for errors in step["errors"]), step
    return step


def test_the_leader_is_killed_and_restarted(scale, tmp_path):
    scenario = """step = [{ shards = 1, nodes = 3 }]
        event = [{ second = 1, what = "kill", leader_of = 0 }, { second = 2, what = "restart", leader_of = 0 }]"""
    step = run_shards(scale, tmp_path, scenario)
    events = "; ".join(event["what"] for event in step["events"])
    assert re.fullmatch(r"node (\d) \(leader of shard 0\) killed; node \1 restarted", events), events
    assert sum(errors["count"] for errors in step["errors"]) >= step["operations"][0]["errors"], step


def test_a_shard_joins_and_another_is_drained(scale, tmp_path):
    scenario = """step = [{ shards = 2, nodes = 2 }]
        event = [{ second = 0, what = "join", shard = 2 }, { second = 0, what = "drain", shard = 0 }]"""
    step = run_shards(scale, tmp_path, scenario)
    joined, drained = step["events"]
    assert (joined["what"], drained["what"]) == ("shard 2 joined", "shard 0 drained"), step
    assert joined["finished"] <= drained["second"], step


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (SCENARIO.replace("connections", "conections"), "'--conections'"),
        (SCENARIO + 'options = ["--max-memry", "1gb"]', "'--max-memry'"),
        (SCENARIO + 'options = ["--max-memory", "much"]', "'much'"),
        (OF_PROGRAM.format(program="balancer") + 'front_options = ["--polcy"]', "`front_options`"),
    ],
    ids=["load", "option", "value", "front"],
)
def test_misspelt_options_are_rejected_before_anything_starts(scale, tmp_path, text, expected):
    scenario, out = tmp_path / "wrong.toml", tmp_path / "out"
    scenario.write_text(text)
    program = PROGRAMS / ("balancer" if "balancer" in text else "dht")
    output = scale("run", scenario, "--program", program, "--save", out, status=1)
    assert expected in output and not out.exists(), output
