"""Tests `measure scale` over ssh on four hosts. Each is a network namespace that runs sshd with its default limits.

The scenario kills and restarts a node, which the report must show. No files or processes may be left behind, whether
the run finishes or is killed.

It needs root, `ip` (iproute2) and `sshd` (openssh-server). `RINGWISE_SSHD` overrides the path of sshd.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from support.namespaces import unshared
from support.programs import DHT

HOSTS = 4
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


def sh(line, *words):
    subprocess.run(["sh", "-ec", line, "sh", *map(str, words)], check=True)


def name(host):
    return f"scale-ssh-{os.getpid()}-{host}"


@contextlib.contextmanager
def hosts():
    """Starts the hosts, and yields the directory that contains their `hosts.toml`."""
    folder = Path(tempfile.mkdtemp(prefix="scale-ssh-"))
    servers = []
    try:
        sh("ssh-keygen -q -t ed25519 -N '' -f $1/key; ssh-keygen -q -t ed25519 -N '' -f $1/host_key", folder)
        # An unlocked root account, and the account that sshd uses for privilege separation.
        accounts = "root:x:0:0::/root:/bin/sh\nsshd:x:9999:65534::/run/sshd:/usr/sbin/nologin\n"
        (folder / "passwd").write_text(accounts)
        (folder / "shadow").write_text("root:*:19000:0:99999:7:::\n")
        sh(
            "ip link set lo up; ip link add bridge type bridge; ip addr add 10.78.0.254/24 dev bridge; ip link set bridge up"
        )
        listed = ""
        for host in range(HOSTS):
            address = f"10.78.0.{host + 1}"
            sh(
                "ip netns add $1; ip link add out$2 type veth peer name eth0 netns $1; ip link set out$2 master bridge up; "
                "ip -n $1 link set lo up; ip -n $1 addr add $3/24 dev eth0; ip -n $1 link set eth0 up",
                *(name(host), host, address),
            )
            start = (
                "mount --bind $1/passwd /etc/passwd; mount --bind $1/shadow /etc/shadow; mount -t tmpfs run /run; "
                "mkdir /run/sshd; exec $2 -D -e -f /dev/null -h $1/host_key -o AuthorizedKeysFile=$1/key.pub "
                "-o StrictModes=no -o PidFile=none -o ListenAddress=$3"
            )
            command = ["ip", "netns", "exec", name(host), "sh", "-ec", start, "sh", str(folder), SSHD, address]
            with open(folder / f"sshd-{host}.log", "w") as log:
                servers.append(subprocess.Popen(command, stderr=log))
            listed += (
                f'[[host]]\nname = "{name(host)}"\naddress = "{address}"\nuser = "root"\ncores = {os.cpu_count()}\n'
            )
            listed += f'key = "{folder}/key"\nknown_hosts = "{folder}/known_hosts"\n'
        (folder / "hosts.toml").write_text(listed)
        time.sleep(1)
        yield folder
    finally:
        for server in servers:
            server.terminate()
            server.wait()
        for host in range(HOSTS):
            subprocess.run(["ip", "netns", "del", name(host)], check=False)
        sh("ip link del bridge")
        shutil.rmtree(folder)


def begin(folder, seconds, nodes=3):
    (folder / "killed.toml").write_text(SCENARIO.format(seconds=seconds, nodes=nodes))
    program = Path(DHT).resolve()
    words = [program.with_name("measure"), "scale", "run", folder / "killed.toml", "--on", folder / "hosts.toml"]
    words += ["--program", program, "--save", folder / "out"]
    return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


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
    logs = [(folder / f"sshd-{host}.log").read_text() for host in range(HOSTS)]
    assert not any("MaxStartups" in log or "no more sessions" in log for log in logs), logs
    return [log.count("Accepted publickey") for log in logs]


def test_a_run_reports_a_killed_and_restarted_node_and_cleans_up():
    with hosts() as folder:
        running = begin(folder, 5)
        output, _ = running.communicate(timeout=SECONDS_MAX)
        assert running.returncode == 0, output + "".join(log.read_text() for log in folder.glob("sshd-*.log"))
        assert not left(), left()
        found = json.loads((folder / "out/findings.json").read_text())
        assert [event["what"] for event in found["steps"][0]["events"]] == ["node 1 killed", "node 1 restarted"]
        assert [machine["name"] for machine in found["machines"]] == [name(host) for host in range(HOSTS)]
        assert logins(folder) == [1] * HOSTS
        assert "node 1 killed" in (folder / "out/report.html").read_text()


def test_sixteen_nodes_share_one_host():
    with hosts() as folder:
        listed = folder / "hosts.toml"
        listed.write_text("[[host]]".join(listed.read_text().split("[[host]]")[:3]))
        running = begin(folder, 4, nodes=16)
        output, _ = running.communicate(timeout=SECONDS_MAX)
        assert running.returncode == 0 and "shared, because there are too few hosts" in output, output
        assert not left(), left()
        [step] = json.loads((folder / "out/findings.json").read_text())["steps"]
        assert step["per_second"] > 0 and sum(file.endswith(".metrics") for file in step["files"]) == 16, step
        assert logins(folder) == [6, 1, 0, 0]


def test_nothing_is_left_of_a_run_that_is_killed():
    with hosts() as folder:
        running = begin(folder, 60)
        for line in running.stdout:
            if "restarted" in line:
                break
        else:
            raise AssertionError("the run ended early")
        assert left()
        running.kill()
        running.wait()
        running.stdout.close()
        until = time.monotonic() + 30
        while left() and time.monotonic() < until:
            time.sleep(0.2)
        assert not left(), left()


root_or_skip("makes network namespaces")
if not os.access(SSHD, os.X_OK):
    print(f"  SKIPPED {Path(sys.argv[0]).name}: there is no {SSHD}")
    sys.exit(0)
unshared()
