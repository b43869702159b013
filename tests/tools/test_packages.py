"""Tests the life cycle of the Debian packages: install, run under systemd, remove, reinstall with its data, and purge."""

import re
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
dpkg --listfiles ringwise-dht | grep -x /usr/share/doc/ringwise-dht/LICENSE-CRATES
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

BESIDE_REDIS = """
rm -f /usr/sbin/policy-rc.d
sudo() { "$@"; }
systemctl start redis-server
test "$(redis-cli set apples 5)" = OK
dpkg --no-triggers --install /package.deb
test "$(systemctl is-enabled ringwise-dht)" = disabled
test "$(systemctl is-active ringwise-dht)" = inactive
dht export 127.0.0.1 > keys.resp
echo a-long-enough-password > password && chmod 600 password
"""
AFTER_THE_MOVE = """
test "$(systemctl is-enabled ringwise-dht)" = enabled
redis-cli get apples | grep NOAUTH
test "$(REDISCLI_AUTH=$(cat password) redis-cli get apples)" = 5
"""

SCHEDULER_UPGRADE = """
rm -f /usr/sbin/policy-rc.d
eventually() { for _ in $(seq 300); do "$@" && return; sleep 0.1; done 2>/dev/null; journalctl -n 40; return 1; }
data=/var/lib/ringwise-scheduler
# This is the account of earlier releases, with a running process.
useradd --system --home-dir $data ringwise-scheduler
setpriv --reuid ringwise-scheduler sleep 600 &
dpkg --no-triggers --install /package.deb
job='touch /tmp/kept /var/tmp/kept ~/.forward; (until test -e gate; do sleep 0.1; done;'
job+=' rm /tmp/kept /var/tmp/kept && touch ~ringwise-scheduler/done) &'
echo "@yearly $job" | scheduler import-crontab - | scheduler apply --name mine -
scheduler run --wait mine
test -e $data/.forward -a ! -e ~ringwise-scheduler/.forward -a ! -e /tmp/kept -a ! -e /var/tmp/kept
test "$(stat --format '%U %a' ~ringwise-scheduler)" = "root 755"
systemctl stop ringwise-scheduler
systemctl start ringwise-scheduler
dpkg --no-triggers --install /package.deb
touch $data/gate
eventually test -e $data/done
dpkg --no-triggers --purge ringwise-scheduler
test -z "$(find /tmp /var/tmp -maxdepth 1 -name 'systemd-private-*ringwise*')"
"""


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    return build("dht", tmp_path_factory.mktemp("package"))


def build(program, folder):
    # The package is discarded right away, so use the fastest compression.
    fastest = ["env", "DPKG_DEB_COMPRESSOR_TYPE=gzip", "DPKG_DEB_COMPRESSOR_LEVEL=1"]
    command(
        *fastest,
        str(ROOT / "scripts/package"),
        program,
        "--only",
        "deb",
        "--programs",
        str(PROGRAMS),
        "--to",
        str(folder),
    )
    [package] = folder.glob(f"ringwise-{program}_*.deb")
    return package


def test_a_package_is_installed_removed_and_purged(package):
    with overlay() as root:
        shutil.copy(package, root / "package.deb")
        boot(root, LIFE)


def test_the_service_leaves_the_port_to_redis_until_the_steps_of_the_manual(package):
    [steps] = re.findall(r"(?s)```sh\n(sudo install.*?)```", (ROOT / "docs/dht/README.md").read_text())
    with overlay() as root:
        shutil.copy(package, root / "package.deb")
        boot(root, BESIDE_REDIS + steps + AFTER_THE_MOVE)


def test_jobs_keep_their_temporary_files_and_cannot_write_the_home_that_mailers_see(tmp_path):
    with overlay() as root:
        shutil.copy(build("scheduler", tmp_path), root / "package.deb")
        boot(root, SCHEDULER_UPGRADE)
