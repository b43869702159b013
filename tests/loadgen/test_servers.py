"""Tests loadgen against common web servers. Its report must have no errors and match the server's request count."""

import json
import subprocess
import tempfile
from pathlib import Path

import pytest
from support.programs import LOADGEN
from support.timeouts import WAIT_SECONDS_MAX
from support.web_servers import COMMANDS, WebServer


@pytest.fixture
def folder():
    """A directory that nginx's workers can reach, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        yield Path(name)


def loadgen(url, out, *options):
    """Runs loadgen and returns its run.json."""
    subprocess.run([LOADGEN, "run", url, "--out", out, *options], check=True, timeout=2 * WAIT_SECONDS_MAX)
    return json.loads((out / "run.json").read_text())


@pytest.mark.parametrize("name", COMMANDS)
def test_every_request_counts_once_and_none_is_an_error(name, folder, tmp_path, full):
    # nginx closes a connection after 1,000 requests, so loadgen must reconnect.
    requests = 2500 if full or name == "nginx" else 300
    server = WebServer(name, folder)
    result = loadgen(server.url, tmp_path, "-c", "2", "-n", str(requests))
    assert (result["requests"], result["errors"]) == (requests, {}), result
    assert server.answered() == requests


def test_every_paced_request_is_answered_even_if_idle_connections_block_server_workers(folder, tmp_path):
    result = loadgen(WebServer("gunicorn sync", folder).url, tmp_path, "-c", "8", "-r", "50", "-n", "200", "-d", "100s")
    assert (result["requests"], result["errors"]) == (200, {}), result
