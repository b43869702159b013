"""Fixtures that run a real service, whose workers use the same Python as the tests.

The environment variable RINGWISE_FAAS must hold the path of the `faas` program. RINGWISE_FAAS_STORE selects the store
of all services: `memory` (the default), `log`, or the URL of a Redis or dht server, such as redis://127.0.0.1:6379.
"""

import os
import subprocess
import sys
import tempfile
import textwrap
import uuid

import pytest
import ringwise

PROGRAM = os.environ.get("RINGWISE_FAAS")
STORE = os.environ.get("RINGWISE_FAAS_STORE") or "memory"


def selected_store(store, folder):
    """Returns the value of `--store` to use instead of `store`. A store that is not shared may use `folder`.

    `memory` is replaced by a new, empty store. `log:DIR` is replaced by a store that depends only on DIR, so a service
    that restarts with the same DIR finds its data again.
    """
    if "://" in STORE:
        return f"{STORE}?prefix={uuid.uuid4() if store == 'memory' else uuid.uuid5(uuid.NAMESPACE_URL, store)}"
    return f"log:{folder}" if (STORE, store) == ("log", "memory") else store


class Service:
    """A running `faas serve` with a free port."""

    def __init__(self, *options, port=0, workers=2):
        command = [PROGRAM, "serve", "--port", str(port), "--workers", str(workers)]
        command += ["--python", sys.executable, *options]
        self.folder = tempfile.TemporaryDirectory(prefix="ringwise-store-")
        at = command.index("--store") + 1
        command[at] = selected_store(command[at], self.folder.name)
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        line = self.process.stdout.readline()
        assert line.startswith("READY"), line
        self.url = "http://" + next(word[5:] for word in line.split() if word.startswith("http="))
        self.dispatch = line.partition("dispatch=")[2].partition(" ")[0]
        self.port = int(self.url.rpartition(":")[2])

    def stop(self, how="terminate"):
        getattr(self.process, how)()
        self.process.wait(30)
        self.process.stdout.close()
        self.folder.cleanup()


@pytest.fixture
def start():
    """Starts services with custom options."""
    if not PROGRAM:
        pytest.skip("RINGWISE_FAAS names no program")
    services = []

    def start(*options, **more):
        services.append(Service(*(options or ("--store", "memory")), **more))
        return services[-1]

    yield start
    for service in services:
        if service.process.poll() is None:
            service.stop()


@pytest.fixture(scope="session")
def service():
    """A service that is shared by all tests that do not reconfigure or stop it."""
    if not PROGRAM:
        pytest.skip("RINGWISE_FAAS names no program")
    service = Service("--store", "memory")
    yield service
    service.stop()


@pytest.fixture
def client(service):
    with ringwise.Client(service.url) as client:
        yield client


@pytest.fixture
def gate():
    """A temporary file on which tasks can block. Closing the file deletes it, which lets the waiting tasks continue."""
    with tempfile.NamedTemporaryFile(prefix="ringwise-gate-") as file:
        yield file


@pytest.fixture
def run_script(tmp_path):
    """Returns a function that runs a script and returns its standard output.

    The script can use `client`, which is a Client for the given URL.
    """

    def run(url, text, status=0):
        script = tmp_path / "script.py"
        script.write_text(f"import ringwise\nclient = ringwise.Client({url!r})\n{textwrap.dedent(text)}")
        env = {**os.environ, "PYTHONPATH": os.path.dirname(os.path.dirname(ringwise.__file__))}
        done = subprocess.run(
            [sys.executable, script], env=env, capture_output=True, text=True, timeout=120, check=False
        )
        assert done.returncode == status, done.stderr
        return done.stdout

    return run
