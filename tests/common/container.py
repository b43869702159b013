"""Runs a command as PID 1, with a read-only root and one writable volume at /mnt. The programs are in /srv."""

import os
import re
import signal
from pathlib import Path

from support.process_tree import descendants
from support.processes import Process
from support.programs import PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

# This user has no entry in /etc/passwd.
STRANGER = "--reuid=54321 --regid=54321 --clear-groups --bounding-set=-all"
# These are Docker's default capabilities, as far as the programs use them.
DOCKER_ROOT = "--bounding-set=-all,+chown,+dac_override,+fowner,+kill,+setgid,+setuid,+setpcap"

# With `bind`, a remount affects only this mount namespace.
MOUNTS = """
mount --bind "$PROGRAMS" /srv
mount --bind "$VOLUME" /mnt
for place in /tmp /var/tmp /run /dev/shm; do mount -t tmpfs -o ro none $place; done
mount -o remount,bind,ro /
cd /
"""


class Container(Process):
    """`prepare` holds shell commands that root runs before the command."""

    def __init__(self, volume: Path, command: str, user: str = STRANGER, prepare: str = "", **variables: str) -> None:
        if user == STRANGER:
            os.chown(volume, 54321, 54321)
        env = {"PATH": "/srv:/usr/bin:/bin", "HOME": "/", "PROGRAMS": str(PROGRAMS), "VOLUME": str(volume)}
        env |= {"RINGWISE_DATA": "/mnt", "RINGWISE_PORT": "0", "RINGWISE_ADMIN_PORT": "0"}
        env |= {"RINGWISE_CORES": str(min(os.sched_getaffinity(0)))}
        script = f"{MOUNTS}{prepare}\nexec setpriv {user} {command}"
        super().__init__(["unshare", "--pid", "--fork", "--mount-proc", "sh", "-ec", script], env=env | variables)

    def await_log(self, pattern: str) -> re.Match:
        until(lambda: re.search(pattern, self.logged()) or self.poll() is not None, pattern)
        found = re.search(pattern, self.logged())
        assert found, f"the container has ended without {pattern!r}"
        return found

    def ready(self) -> dict[str, str]:
        return dict(re.findall(r"(\S+)=(\S+)", self.await_log(r"(?m)^READY .*pid=")[0]))

    def first_process(self) -> int:
        return descendants(self.pid)[0]

    def stop(self) -> int:
        os.kill(self.first_process(), signal.SIGTERM)
        return self.wait(WAIT_SECONDS_MAX)
