"""Tests that the package's unit leaves the fast paths intact, that a missing fast path is logged, and how the package upgrades."""

import os
import re
import socket
import subprocess

import pytest
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.routed import fetch
from balancer.server import Balancer

PACKAGES = ROOT / "scripts/packages"
# This stands in for systemctl 247, and fails to send a signal if FAILS is set.
SYSTEMCTL = """#!/bin/sh
case "$*" in
    is-active*) exit "$INACTIVE" ;;
    "kill --kill-who=main --signal=USR2 ringwise-balancer") [ -z "$FAILS" ] && echo signalled && exit ;;
esac
echo "systemctl has failed" >&2
exit 1
"""


def traced(calls, *faults):
    return ["strace", "-D", "-f", "--seccomp-bpf", "-o", calls, "-e", "trace=openat2", *faults]


def test_no_unit_disables_openat2_or_io_uring():
    for unit in (PACKAGES / "units").iterdir():
        text = unit.read_text()
        # DynamicUser implies the other directive.
        assert not re.search(r"(?m)^(RestrictSUIDSGID|DynamicUser)=", text), unit
        for allowed in re.findall(r"(?m)^SystemCallFilter=(.*)", text):
            assert allowed == "@system-service" and "\nSystemCallErrorNumber=ENOSYS\n" in text, unit


def test_a_known_file_is_opened_from_the_cache_without_a_warning(tmp_path):
    (tmp_path / "style.css").write_text("style")
    calls = tmp_path / "calls"
    with Balancer("--files", tmp_path, under=traced(calls)) as balancer:
        is_cached = lambda: re.search(r'style\.css".*RESOLVE_(CACHED|BENEATH).* = \d', calls.read_text())
        until(lambda: fetch(balancer.http, "/style.css").body == b"style" and is_cached(), "a cached lookup")
        assert "openat2" not in balancer.process.logged()


@pytest.mark.parametrize("error", ["ENOSYS", "EPERM", "EINVAL"])
def test_slow_files_are_logged_once(tmp_path, error):
    (tmp_path / "style.css").write_text("style")
    under = traced(os.devnull, "-e", f"inject=openat2:error={error}")
    with Balancer("--files", tmp_path, under=under) as balancer:
        until(lambda: "openat2 is unavailable" in balancer.process.logged(), "the warning")
        assert balancer.ask("POST", "/reload", port=balancer.admin)[0] == 200
        assert fetch(balancer.http, "/style.css").body == b"style"
    assert balancer.process.logged().count("openat2 is unavailable") == 1


def test_slow_connections_to_unix_sockets_are_logged_once(tmp_path):
    under = traced(os.devnull, "-e", "inject=openat2:error=ENOSYS")
    with socket.create_server(str(tmp_path / "s"), family=socket.AF_UNIX) as replica:
        replica.settimeout(WAIT_SECONDS_MAX)
        with Balancer("--replica-address", f"unix:{tmp_path}/s", "--health-interval", "50ms", under=under) as balancer:
            for _ in range(3):
                replica.accept()[0].close()
    assert balancer.process.logged().count("openat2 is unavailable") == 1


@pytest.mark.parametrize(
    "inactive, fails, output, errors",
    [("0", "", "signalled\n", []), ("3", "", "", []), ("0", "yes", "", ["systemctl has failed", "systemctl restart"])],
)
def test_an_upgrade_signals_a_running_balancer_and_shows_a_failure(tmp_path, inactive, fails, output, errors):
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    script = (PACKAGES / "postinst").read_text().replace("PROGRAM", "balancer")
    script = re.sub(r"/var/lib/ringwise-balancer|/run/systemd/system|/usr/share/ringwise|/etc", str(tmp_path), script)
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "INACTIVE": inactive, "FAILS": fails}
    command = ["sh", "-c", script, "postinst", "configure", "0.1.5"]
    done = subprocess.run(command, env=env, text=True, capture_output=True, timeout=WAIT_SECONDS_MAX, check=True)
    assert done.stdout == output
    assert bool(done.stderr) == bool(errors) and all(text in done.stderr for text in errors)
