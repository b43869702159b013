"""Boots systemd in a container on an overlay of this machine's root. All writes go to memory and are discarded at the end."""

import contextlib
import pathlib
import subprocess
import tempfile
from collections.abc import Iterator

# The container runs in a PID namespace, so that all its processes are killed with `unshare`, even if they hang.
UNSHARE = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]

UNIT = """
[Unit]
DefaultDependencies=no
Wants=dbus.socket
After=sysinit.target dbus.socket
[Service]
Type=oneshot
ExecStart=/bin/bash /life
"""

PROLOGUE = "exec >/said 2>&1\ntrap 'systemctl poweroff --force' EXIT\nset -ex\n"


def command(*words: str) -> str:
    done = subprocess.run(words, check=False, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stdout} {done.stderr}"
    return done.stdout


@contextlib.contextmanager
def overlay() -> Iterator[pathlib.Path]:
    """Yields the root directory of a container."""
    with tempfile.TemporaryDirectory() as scratch:
        command("mount", "-t", "tmpfs", "none", scratch)
        try:
            for name in ("written", "work", "root"):
                pathlib.Path(scratch, name).mkdir()
            layers = f"lowerdir=/,upperdir={scratch}/written,workdir={scratch}/work"
            command("mount", "-t", "overlay", "none", "-o", layers, f"{scratch}/root")
            yield pathlib.Path(scratch, "root")
        finally:
            command("umount", "--recursive", "--lazy", scratch)


def boot(root: pathlib.Path, script: str) -> None:
    """Boots the container, and runs a script in it as root. Every command of the script must succeed."""
    (root / "life").write_text(f"{PROLOGUE}{script}\necho held\n")
    (root / "etc/systemd/system/life.service").write_text(UNIT)
    container = ["--directory", str(root), "--private-network", "--register=no", "--keep-unit", "--boot"]
    command(*UNSHARE, "systemd-nspawn", "--quiet", *container, "--machine=ringwise", "systemd.unit=life.service")
    said = (root / "said").read_text()
    assert "\nheld\n" in said, said
