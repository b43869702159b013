"""The options, fixtures and reports that all end-to-end tests share."""

import os
import resource
import signal
import subprocess
from pathlib import Path

import pytest

pytest.register_assert_rewrite("support", "dht.disks", "dht.external", "dht.replicaof", "dht.tls")

from support import namespaces, processes, without_io_uring

NEEDS_ROOT = "needs root"
NEEDS_OLDER = "needs --older"
NEEDS_IO_URING = "needs io_uring"
# With --strict-skips, a test that is skipped for any other reason fails.
EXPECTED_SKIPS = (NEEDS_ROOT, NEEDS_OLDER, NEEDS_IO_URING, "needs the recorded compiler")
HOSTS = """
127.0.0.1 localhost shop.example www.shop.example blog.example own.example
127.0.0.2 elsewhere.example
127.0.0.3 slow.example
"""


def pytest_addoption(parser):
    parser.addoption("--full", action="store_true", help="run the tests at their full size, which can take hours")
    parser.addoption("--older", type=Path, metavar="DIR", help="the programs of the previous release, for upgrades")
    parser.addoption("--strict-skips", action="store_true", help="fail tests that are skipped for an unexpected reason")


def pytest_configure(config):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # A shell starts its background jobs with SIGINT ignored, and the programs under test would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if config.getoption("--full"):
        config.option.timeout = 0


def pytest_collection_modifyitems(items):
    for item in items:
        if os.geteuid() != 0 and (item.get_closest_marker("root") or "own_network" in item.fixturenames):
            item.add_marker(pytest.mark.skip(NEEDS_ROOT))
        if without_io_uring.IS_ACTIVE in os.environ and item.get_closest_marker("io_uring"):
            item.add_marker(pytest.mark.skip(NEEDS_IO_URING))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        report.sections += [(f"log of {title}", tail) for title, tail in processes.log_tails()]
    return refuse_unexpected_skip(report, item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return refuse_unexpected_skip((yield), collector.config)


def refuse_unexpected_skip(report, config):
    if report.skipped and config.getoption("--strict-skips"):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else "an expected failure"
        if reason.removeprefix("Skipped: ") not in EXPECTED_SKIPS:
            report.outcome, report.longrepr = "failed", f"unexpected skip: {reason}"
    return report


@pytest.fixture(scope="module", autouse=True)
def module_scope():
    with processes.scope():
        yield


@pytest.fixture(autouse=True)
def process_scope():
    with processes.scope():
        yield


@pytest.fixture(autouse=True)
def unchanged_signal_mask():
    """Fails a test that leaves a signal blocked, because the processes of later tests would inherit the mask."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    yield
    after = signal.pthread_sigmask(signal.SIG_SETMASK, before)
    assert after == before, "the test has changed the signal mask"


@pytest.fixture(scope="module")
def own_network():
    """Runs the module's tests in network and mount namespaces of their own. Every test of the module must use it."""
    with namespaces.unshared(), processes.scope():
        yield


@pytest.fixture(scope="module")
def example_hosts(own_network, tmp_path_factory):
    """Runs the module in a network of its own, where /etc/hosts has the names in HOSTS."""
    hosts = tmp_path_factory.mktemp("etc") / "hosts"
    hosts.write_text(HOSTS)
    hosts.chmod(0o644)
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)


@pytest.fixture(scope="session")
def full(request):
    """Whether the tests run at their full size."""
    return request.config.getoption("--full")


@pytest.fixture(scope="session")
def older(request):
    """The directory with the programs of the previous release. Without one, the test is skipped."""
    return (request.config.getoption("--older") or pytest.skip(NEEDS_OLDER)).absolute()
