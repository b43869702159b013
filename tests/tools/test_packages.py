"""Tests the life cycle of dht's Debian package: install, run under systemd, remove, reinstall with its data, and purge."""

import shutil

import pytest
from support.programs import PROGRAMS, ROOT
from support.systemd import boot, command, overlay

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("own_network")]

LIFE = """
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
"""


def test_a_package_is_installed_removed_and_purged(tmp_path, monkeypatch):
    # The package is discarded right away, so use the fastest compression.
    monkeypatch.setenv("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
    monkeypatch.setenv("DPKG_DEB_COMPRESSOR_LEVEL", "1")
    command(str(ROOT / "scripts/package"), "dht", "--only", "deb", "--programs", str(PROGRAMS), "--to", str(tmp_path))
    [package] = tmp_path.glob("ringwise-dht_*.deb")
    with overlay() as root:
        shutil.copy(package, root / "package.deb")
        boot(root, LIFE)
