"""Tests `measure scale` on this machine, with nodes in network namespaces, and opens the report in Chromium.

The script runs in its own PID and network namespaces, so that it can detect leftover processes. It also generates
results from a known scalability curve, and checks that the report finds the parameters of that curve. An optional
second argument is a directory for screenshots.
"""

import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time

from support.browser import Browser
from support.programs import DHT

SECONDS_MAX = 120
GONE_SECONDS_MAX = 30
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
SHARDS = """
question = "Does the cluster change under load?"
load = { by = "loadgen", options = { connections = 2, rate = "50", keys = 100, duration = "4s" } }
"""


def scale(*words, status=0, **environment):
    """Runs `measure scale`, which is built next to the program under test, and returns its output."""
    command = [pathlib.Path(DHT).with_name("measure"), "scale", *words]
    done = subprocess.run(
        command, check=False, capture_output=True, text=True, timeout=SECONDS_MAX, env=os.environ | environment
    )
    assert done.returncode == status, (done.returncode, done.stdout, done.stderr)
    return done.stdout + done.stderr


def running():
    """Returns the other processes in this PID namespace."""
    found = {}
    for folder in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            state = re.search(r"^State:\s+(\S)", (folder / "status").read_text(), re.MULTILINE)[1]
            words = (folder / "cmdline").read_text().replace("\0", " ")
        except OSError:
            continue
        # Skip zombies. This process is PID 1 of the namespace, and does not reap them.
        if state != "Z" and int(folder.name) != os.getpid():
            found[int(folder.name)] = words
    return found


def spaces():
    """Returns the network namespaces whose names match those that `measure scale` creates.

    Other namespaces are ignored, because other test scripts may be creating them at the same time.
    """
    listed = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout
    return set(re.findall(r"^(?:node|client)-\d+", listed, re.MULTILINE))


def until_gone(before):
    end = time.monotonic() + GONE_SECONDS_MAX
    while running() or spaces() - before:
        assert time.monotonic() < end, f"left behind: {running()}, {spaces() - before}"
        time.sleep(0.1)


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


def test_the_report_recovers_a_known_scalability_curve():
    def step(nodes):
        rate = 1000 * nodes / (1 + 0.05 * (nodes - 1) + 0.002 * nodes * (nodes - 1))
        more = {"operations": [], "doubts": [], "events": [], "timeline": [], "time": [], "files": []}
        return {"nodes": nodes, "cores": 1, "clients": nodes, "per_second": rate, **more}

    about = {"scenario": "known", "question": "", "on": "here", "environment": "", "machines": []}
    with tempfile.TemporaryDirectory() as folder:
        found = {**about, "steps": [step(nodes) for nodes in (1, 2, 4, 8, 16)]}
        pathlib.Path(folder, "findings.json").write_text(json.dumps(found))
        text = scale("report", folder)
        for words in ("λ 1,000 ", "σ 0.0500 ", "κ 0.002000 ", "error is 0.0 %", "32 nodes: 7,058 operations/s"):
            assert words in text, (words, text)


def test_a_run_leaves_a_report_and_nothing_else():
    with tempfile.TemporaryDirectory() as folder:
        scenario, before = pathlib.Path(folder, "two.toml"), spaces()
        scenario.write_text(SCENARIO)
        loadgen = pathlib.Path(DHT).with_name("loadgen")
        words = ["--on", "here", "--program", DHT, "--loadgen", loadgen, "--save", folder]
        text = scale("run", scenario, *words)
        until_gone(before)
        steps = json.loads(pathlib.Path(folder, "findings.json").read_text())["steps"]
        assert [step["nodes"] for step in steps] == [1, 2]
        assert all(step["per_second"] > 0 and len(step["events"]) == 2 for step in steps), steps
        assert "2 nodes, 1 core per node and 1 client" in text, text
        check_report(pathlib.Path(folder, "report.html"))


def test_every_program_is_started_and_serves_the_load():
    for program, file, counter in (
        ("balancer", "front-0", "balancer_answered_total"),
        ("faas", "front-0", "faas_tasks_accepted_total"),
        ("scheduler", "node-0", "scheduler_jobs"),
    ):
        with tempfile.TemporaryDirectory() as folder:
            scenario, before = pathlib.Path(folder, "three.toml"), spaces()
            scenario.write_text(OF_PROGRAM.format(program=program))
            scale("run", scenario, "--program", pathlib.Path(DHT).with_name(program), "--save", folder)
            until_gone(before)
            [step] = json.loads(pathlib.Path(folder, "findings.json").read_text())["steps"]
            assert step["per_second"] > 0 and len(step["events"]) == 2, (program, step)
            metrics = pathlib.Path(folder, f"step-1/{file}.metrics").read_text()
            assert re.search(rf"^{counter}\S* [1-9]", metrics, re.MULTILINE), (program, metrics)


def run_shards(more):
    """Runs a scenario with shards, and returns the results of its only step.

    The scenario file and the output directory are given as relative paths, which must be resolved against the directory
    from which `scripts/scale` was called.
    """
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "shards.toml").write_text(SHARDS + more)
        program = pathlib.Path(DHT).resolve()
        scale("run", "shards.toml", "--program", program, "--save", "out", RINGWISE_SCALE_FROM=folder)
        [step] = json.loads(pathlib.Path(folder, "out/findings.json").read_text())["steps"]
        assert not any(errors["kind"] in ("missing", "wrong_value") for errors in step["errors"]), step
        return step


def test_the_leader_is_killed_and_restarted():
    step = run_shards("""step = [{ shards = 1, nodes = 3 }]
        event = [{ second = 1, what = "kill", leader_of = 0 }, { second = 2, what = "restart", leader_of = 0 }]""")
    events = "; ".join(event["what"] for event in step["events"])
    assert re.fullmatch(r"node (\d) \(leader of shard 0\) killed; node \1 restarted", events), events
    assert sum(errors["count"] for errors in step["errors"]) >= step["operations"][0]["errors"], step


def test_a_shard_joins_and_another_is_drained():
    step = run_shards("""step = [{ shards = 1, nodes = 1 }]
        event = [{ second = 0, what = "join", shard = 1 }, { second = 0, what = "drain", shard = 0 }]""")
    joined, drained = step["events"]
    assert (joined["what"], drained["what"]) == ("shard 1 joined", "shard 0 drained"), step
    assert joined["finished"] <= drained["second"], step


def test_misspelt_options_are_rejected_before_anything_starts():
    for text, expected in (
        (SCENARIO.replace("connections", "conections"), "'--conections'"),
        (SCENARIO + 'options = ["--max-memry", "1gb"]', "'--max-memry'"),
        (SCENARIO + 'options = ["--max-memory", "much"]', "'much'"),
        (OF_PROGRAM.format(program="balancer") + 'front_options = ["--polcy"]', "`front_options`"),
    ):
        with tempfile.TemporaryDirectory() as folder:
            scenario, out = pathlib.Path(folder, "wrong.toml"), pathlib.Path(folder, "out")
            scenario.write_text(text)
            program = pathlib.Path(DHT).with_name("balancer" if "balancer" in text else "dht")
            output = scale("run", scenario, "--program", program, "--save", out, status=1)
            assert expected in output and not out.exists(), output


if __name__ == "__main__":
    if os.getpid() != 1:
        root_or_skip("makes namespaces")
        options = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", ["unshare", *options, sys.executable, *sys.argv])
    # The script connects to the browser over loopback.
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    run(sys.modules[__name__])
