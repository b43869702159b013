"""wrk: many connections that ask as fast as they are answered; not one request may fail."""

import re
import signal

import pytest

from library.stand import Stand
from support.process_tree import read
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

# wrk can only run for a duration. This script reports when enough responses have arrived, so that the test can stop it.
SCRIPT = """
local count = 0
function response()
    count = count + 1
    if count == %d then io.write("enough\\n") io.flush() end
end
"""


def catches_sigint(process):
    return int(re.search(r"SigCgt:\s+(\w+)", read(process.pid, "status"))[1], 16) >> (signal.SIGINT - 1) & 1


@pytest.fixture
def script(tmp_path, full):
    path = tmp_path / "count.lua"
    path.write_text(SCRIPT % (100_000 if full else 5000))
    return path


def load(page, connections, script):
    """What wrk counts: requests, and all that went wrong in its own words."""
    wrk = Process(["wrk", "-t1", f"-c{connections}", "-d1h", "--timeout", f"{WAIT_SECONDS_MAX}s", "-s", script, page])
    until(lambda: "enough" in wrk.logged() and catches_sigint(wrk), "enough responses")
    wrk.send_signal(signal.SIGINT)
    assert wrk.wait(WAIT_SECONDS_MAX) == 0
    requests = re.search(r"(\d+) requests in ", wrk.logged())
    assert requests, wrk.logged()
    wrong = re.findall(r"Socket errors: .*|Non-2xx or 3xx responses: .*", wrk.logged())
    return int(requests[1]), wrong


def held(stand, path, connections, script):
    requests, wrong = load(f"{stand.page}{path}", connections, script)
    assert wrong == [], wrong
    assert requests >= connections, f"{requests} requests of {connections} connections"


def test_nothing_fails(script):
    with Stand("patient") as stand:
        for path, connections in [("/kilobyte", 100), ("/items/7", 1000), ("/chunks", 100), ("/other", 100)]:
            held(stand, path, connections, script)


def test_what_wrk_says_of_failures_is_seen(script):
    with Stand("patient") as stand:
        requests, wrong = load(f"{stand.page}/nothing", 10, script)
        assert wrong == [f"Non-2xx or 3xx responses: {requests}"], wrong
