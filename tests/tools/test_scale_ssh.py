"""Tests scripts/scale over ssh on four hosts. Each is a network namespace that runs sshd with its default limits.

The scenario kills and restarts a node, which the report must show. No files or processes may be left behind, whether
the run finishes or is killed.

It needs root, `ip` (iproute2) and `sshd` (openssh-server). `RINGWISE_SSHD` overrides the path of sshd.
"""

import contextlib
import json
import os
import subprocess
from pathlib import Path

import pytest
from support import namespaces
from support.processes import Process, scope
from support.programs import DHT
from support.waiting import until

pytestmark = [pytest.mark.by_hand, pytest.mark.usefixtures("own_network")]

HOSTS = range(1, 5)
SSHD = os.environ.get("RINGWISE_SSHD") or "/usr/sbin/sshd"
SECONDS_MAX = 100
SCENARIO = """question = "Is a killed node back?"
placement = "ring"
[load]
by = "loadgen"
options = {{ connections = 6, rate = "200", keys = "500", warm-up = "1s", duration = "{seconds}s" }}
[[step]]
nodes = {nodes}
[[event]]
second = 1
what = "kill"
node = 1
[[event]]
second = 3
what = "restart"
node = 1
"""
# The arguments are the directory with the keys and accounts, the path of sshd, and the address.
START_SSHD = (
    "mount --bind $1/passwd /etc/passwd; mount --bind $1/shadow /etc/shadow; mount -t tmpfs run /run; "
    "mkdir /run/sshd; exec $2 -D -e -f /dev/null -h $1/host_key -o AuthorizedKeysFile=$1/key.pub "
    "-o StrictModes=no -o PidFile=none -o ListenAddress=$3"
)


def name(host):
    return f"scale-ssh-{os.getpid()}-{host}"


@pytest.fixture
def folder(tmp_path):
    """Starts the hosts, and yields the directory that contains their `hosts.toml`."""
    for key in "key", "host_key":
        command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / key]
        subprocess.run(command, check=True, timeout=SECONDS_MAX)
    # An unlocked root account, and the account that sshd uses for privilege separation.
    (tmp_path / "passwd").write_text("root:x:0:0::/root:/bin/sh\nsshd:x:9999:65534::/run/sshd:/usr/sbin/nologin\n")
    (tmp_path / "shadow").write_text("root:*:19000:0:99999:7:::\n")
    with namespaces.network(HOSTS), scope():
        listed = ""
        for host in HOSTS:
            address = namespaces.host(host)
            command = [*namespaces.inside(host), "sh", "-ec", START_SSHD, "sh", tmp_path, SSHD, address]
            sshd = Process(command, tmp_path / f"sshd-{host}.log")
            until(lambda sshd=sshd: "Server listening" in sshd.logged(), "sshd")
            listed += (
                f'[[host]]\nname = "{name(host)}"\naddress = "{address}"\nuser = "root"\ncores = {os.cpu_count()}\n'
            )
            listed += f'key = "{tmp_path}/key"\nknown_hosts = "{tmp_path}/known_hosts"\n'
        (tmp_path / "hosts.toml").write_text(listed)
        yield tmp_path


def begin(program, folder, seconds, nodes=3):
    (folder / "killed.toml").write_text(SCENARIO.format(seconds=seconds, nodes=nodes))
    options = ["--on", folder / "hosts.toml", "--program", DHT, "--save", folder / "out"]
    return Process([program, "run", folder / "killed.toml", *options])


def left():
    """Returns the directories that a run has left on the hosts, and the processes that run in those directories."""
    ours = f"scale-ssh-{os.getpid()}-"
    found = [str(folder) for folder in Path("/tmp").glob(f"ringwise-scale-*-{ours}*")]
    for process in Path("/proc").glob("[0-9]*/cwd"):
        with contextlib.suppress(OSError):
            if f"-{ours}" in os.readlink(process):
                found.append(str(process))
    return found


def logins(folder):
    """Returns the number of logins on each host, and checks that no sshd has reached a limit."""
    logs = [(folder / f"sshd-{host}.log").read_text() for host in HOSTS]
    assert not any("MaxStartups" in log or "no more sessions" in log for log in logs), logs
    return [log.count("Accepted publickey") for log in logs]


def test_a_run_reports_a_killed_and_restarted_node_and_cleans_up(scale_program, folder):
    assert begin(scale_program, folder, 5).wait(SECONDS_MAX) == 0
    assert not left()
    found = json.loads((folder / "out/findings.json").read_text())
    assert [event["what"] for event in found["steps"][0]["events"]] == ["node 1 killed", "node 1 restarted"]
    assert [machine["name"] for machine in found["machines"]] == [name(host) for host in HOSTS]
    assert logins(folder) == [1] * len(HOSTS)
    assert "node 1 killed" in (folder / "out/report.html").read_text()


def test_sixteen_nodes_share_one_host(scale_program, folder):
    listed = folder / "hosts.toml"
    listed.write_text("[[host]]".join(listed.read_text().split("[[host]]")[:3]))
    running = begin(scale_program, folder, 4, nodes=16)
    assert running.wait(SECONDS_MAX) == 0 and "shared, because there are too few hosts" in running.logged()
    assert not left()
    [step] = json.loads((folder / "out/findings.json").read_text())["steps"]
    assert step["per_second"] > 0 and sum(file.endswith(".metrics") for file in step["files"]) == 16, step
    assert logins(folder) == [6, 1, 0, 0]


def test_nothing_is_left_of_a_run_that_is_killed(scale_program, folder):
    running = begin(scale_program, folder, 60)
    until(lambda: "restarted" in running.logged(), "the restart", SECONDS_MAX)
    assert left()
    running.kill()
    until(lambda: not left(), lambda: f"the end of {left()}")
