"""Tests the life cycle of dht's Debian package: install, run under systemd, remove, reinstall with its data, and purge.

systemd boots in a container on an overlay of this machine's root. All writes go to memory and are discarded at the end.
"""

import shutil
import subprocess

import pytest
from support.programs import PROGRAMS, ROOT

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("own_network")]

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

LIFE = """
exec >/said 2>&1
trap 'systemctl poweroff --force' EXIT
set -ex
rm -f /usr/sbin/policy-rc.d # container images use this file to keep services from starting
dpkg --no-triggers --install /package.deb
test "$(stat --format %U "/proc/$(systemctl show -P MainPID ringwise-dht)")" = ringwise-dht
test "$(systemctl show -P OOMPolicy ringwise-dht)" = continue
test "$(redis-cli set apples 5)" = OK
dpkg --no-triggers --remove ringwise-dht
test "$(systemctl is-active ringwise-dht)" != active
test ! -e /usr/bin/dht
dpkg --no-triggers --install /package.deb
test "$(redis-cli get apples)" = 5
dpkg --no-triggers --purge ringwise-dht
test ! -e /var/lib/ringwise-dht -a ! -e /etc/ringwise/dht.toml
test -z "$(getent passwd ringwise-dht)"
# The data directory must be created even if the service is not started.
printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d
dpkg --no-triggers --install /package.deb
test "$(systemctl is-active ringwise-dht)" != active
test "$(stat --format '%U %a' /var/lib/ringwise-dht)" = "ringwise-dht 700"
echo held
"""


def command(*words: str) -> str:
    done = subprocess.run(words, check=False, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stdout} {done.stderr}"
    return done.stdout


@pytest.fixture
def scratch(tmp_path):
    command("mount", "-t", "tmpfs", "none", str(tmp_path))
    yield tmp_path
    command("umount", "--recursive", "--lazy", str(tmp_path))


def test_a_package_is_installed_removed_and_purged(scratch, monkeypatch):
    # The package is discarded right away, so use the fastest compression.
    monkeypatch.setenv("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
    monkeypatch.setenv("DPKG_DEB_COMPRESSOR_LEVEL", "1")
    for name in ("packages", "written", "work", "root"):
        (scratch / name).mkdir()
    words = ["dht", "--only", "deb", "--programs", str(PROGRAMS), "--to", f"{scratch}/packages"]
    command(str(ROOT / "scripts/package"), *words)
    [package] = (scratch / "packages").glob("ringwise-dht_*.deb")

    layers = f"lowerdir=/,upperdir={scratch}/written,workdir={scratch}/work"
    command("mount", "-t", "overlay", "none", "-o", layers, f"{scratch}/root")
    root = scratch / "root"
    shutil.copy(package, root / "package.deb")
    (root / "life").write_text(LIFE)
    (root / "etc/systemd/system/life.service").write_text(UNIT)
    container = ["--directory", str(root), "--private-network", "--register=no", "--keep-unit", "--boot"]
    command(*UNSHARE, "systemd-nspawn", "--quiet", *container, "--machine=ringwise", "systemd.unit=life.service")
    said = (root / "said").read_text()
    assert "\nheld\n" in said, said
