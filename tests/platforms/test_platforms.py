"""Runs a short set of tests of all six programs on other platforms. `scripts/test platforms` builds what they need."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support import kernels
from support.processes import Process
from support.programs import ROOT
from support.waiting import until

pytestmark = [pytest.mark.by_hand, pytest.mark.root, pytest.mark.timeout(1800)]

TESTS = [
    "common/test_fallbacks.py::TestPrograms",
    "dht/cluster/test_followers.py::test_transactions_and_scripts",
    "balancer/test_control.py::test_a_dead_replica_is_replaced_under_its_own_name",
    "balancer/test_long_responses.py::test_bytes_after_a_body_reach_no_client[default]",
    "scheduler/test_apply.py::test_files_are_applied_and_run",
    "waves/test_contract.py::test_an_echo_brings_everybody_once",
    "loadgen/test_requests.py::test_large_response_heads_are_read",
]
# These cover the three formats. All archives of dht would take over half an hour under emulation.
RELEASED_DATA = [
    f"stored_data/test_archives.py::test_recorded_data_opens_whole[{name}]"
    for name in ["e4a3403-dht-log", "9e792de-dht-snapshot", "caf0486a-dht-log", "caf0486a-dht-types"]
]
CROSS_LIBRARIES = "/usr/aarch64-linux-gnu/lib"

# The ELF class, byte order, type and machine of an aarch64 program.
MAGIC = r"\x7fELF\x02\x01" + r"\x00" * 10 + r"\x03\x00\xb7\x00"
MASK = r"\xff" * 6 + r"\x00" * 10 + r"\xff" * 4


def pytest_command(directory, tests=TESTS):
    options = ["--strict-skips", "-m", "not by_hand", "--basetemp", directory / "tests"]
    return [sys.executable, "-m", "pytest", *options, *(f"tests/{test}" for test in tests)]


@pytest.fixture(autouse=True)
def any_driver(monkeypatch):
    monkeypatch.delenv("RINGWISE_IO", raising=False)


@pytest.mark.parametrize("kernel", [kernels.linux_4_18, kernels.strict_sandbox])
def test_with_fewer_system_calls(kernel, tmp_path):
    assert Process(pytest_command(tmp_path), cwd=ROOT, preexec_fn=kernel).wait() == 0


def test_under_gvisor(tmp_path):
    # Without an overlay, files are on the host, as those of a volume are. The sandbox has only its own loopback interface.
    runsc = ["runsc", "--root", tmp_path / "state", "--network=none", "--ignore-cgroups", "do", "--force-overlay=false"]
    # `support.ports` needs free ports on both sides of the ephemeral range.
    with_ports = ["sh", "-c", 'echo 32768 60999 >/proc/sys/net/ipv4/ip_local_port_range && exec "$@"', "sh"]
    command = ["unshare", "--net", "--mount", *runsc, *with_ports, *pytest_command(tmp_path)]
    assert Process(command, cwd=ROOT).wait() == 0


def run_with_qemu(command, scratch):
    """Runs a command in a user namespace that starts aarch64 programs with qemu. This needs Linux 6.7."""
    rule = f":aarch64:M::{MAGIC}:{MASK}:{Path(__file__).with_name('qemu-aarch64')}:P"
    # The option -L of qemu would redirect `open("/")` too, so an overlay puts the libraries in their usual places instead.
    libraries = scratch / "libraries"
    libraries.mkdir()
    (libraries / "aarch64-linux-gnu").symlink_to(CROSS_LIBRARIES)
    (libraries / "ld-linux-aarch64.so.1").symlink_to(f"{CROSS_LIBRARIES}/ld-linux-aarch64.so.1")
    overlay = f"mount -t overlay none -o lowerdir={libraries}:/usr/lib /usr/lib"
    register = overlay + ' && mount -t binfmt_misc none "$0" && printf %s "$RULE" >"$0/register" && exec "$@"'
    wait_for_users = ["unshare", "--user", "sh", "-c", 'read -r _; exec "$@"', "sh"]
    with_rule = ["unshare", "--mount", "sh", "-c", register, "/proc/sys/fs/binfmt_misc"]
    variables = {"RULE": rule, "RINGWISE_PROGRAMS": str(ROOT / "target/cross/aarch64-unknown-linux-gnu/debug")}
    process = Process(
        [*wait_for_users, *with_rule, *command], cwd=ROOT, env=os.environ | variables, stdin=subprocess.PIPE
    )
    directory = Path(f"/proc/{process.pid}")
    until(lambda: not (directory / "uid_map").read_text(), "the user namespace")
    for name in "uid_map", "gid_map":
        (directory / name).write_text(f"0 0 {2**32 - 1}")
    process.stdin.close()
    return process.wait()


def test_on_aarch64(tmp_path):
    assert run_with_qemu(pytest_command(tmp_path), tmp_path) == 0


def test_dht_opens_released_data_on_aarch64(tmp_path):
    assert run_with_qemu(pytest_command(tmp_path, RELEASED_DATA), tmp_path) == 0
