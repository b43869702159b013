"""The example notebooks in real Jupyter kernels. These tests need ipykernel, pandas and scikit-learn."""

import contextlib
import json
import os
import pathlib

import pytest
import ringwise
from test_executor import eventually

pytest.importorskip("ipykernel")
kernels = pytest.importorskip("jupyter_client.manager")

EXAMPLES = pathlib.Path(__file__).parents[1] / "examples"


@contextlib.contextmanager
def kernel(url):
    """Starts a kernel, and shuts it down as Jupyter does."""
    manager, channels = kernels.start_new_kernel(env={**os.environ, "RINGWISE_URL": url})
    try:
        yield channels
    finally:
        channels.stop_channels()
        manager.shutdown_kernel()


def run_cell(channels, code):
    reply = channels.execute_interactive(code, timeout=300)["content"]
    assert reply["status"] == "ok", "\n".join(reply.get("traceback", []))


def run_notebook(channels, name):
    for cell in json.loads((EXAMPLES / name).read_text())["cells"]:
        if cell["cell_type"] == "code":
            run_cell(channels, "".join(cell["source"]))


def test_a_second_notebook_collects_the_pipeline_of_a_closed_one(start):
    pytest.importorskip("pandas")
    pytest.importorskip("sklearn")
    url = start().url
    with kernel(url) as first:
        run_notebook(first, "start_pipeline.ipynb")
    counts = ringwise.Client(url).group("returns").counts()
    assert counts["queued"] + counts["running"] > 0, counts
    with kernel(url) as second:
        run_notebook(second, "collect_results.ipynb")
        run_cell(second, "assert list(runs.depth) == [1, 2, 4, 6, 8, 12] and best.accuracy > 0.85, runs")


def test_an_interrupt_cancels_tasks_but_closing_a_waiting_notebook_does_not(start):
    service = start()
    client = ringwise.Client(service.url)
    cell = "import ringwise, time; list(ringwise.Client().map(time.sleep, [600]))"
    with kernel(client.url) as channels:
        request = channels.execute(cell, stop_on_error=False)
        eventually(lambda: client.service()["tasks"]["running"] == 1)
        channels.parent.interrupt_kernel()
        eventually(lambda: channels.get_shell_msg(timeout=60)["parent_header"]["msg_id"] == request)
        assert client.service()["tasks"]["failed"] == 1
        channels.execute(cell)
        eventually(lambda: client.service()["tasks"]["running"] == 1)
    assert client.service()["tasks"]["running"] == 1
    service.stop("kill")
