"""Tests `scheduler install` under a real systemd, with the real `crontab`."""

import shutil

import pytest
from support.programs import SCHEDULER
from support.systemd import boot, overlay

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("own_network")]

CRONTAB = """MAILTO=ann@example.org
# The nightly backup
30 2 29 2 * backup
@reboot echo booted >> boots
"""

COMMON = """
eventually() { for _ in $(seq 300); do "$@" && return; sleep 0.1; done; return 1; }
ann() { setpriv --reuid ann --regid ann --init-groups env -i HOME=/home/ann XDG_RUNTIME_DIR=/run/user/$(id -u ann) \\
    PATH=/usr/bin:/bin sh -c "cd && $1"; }
systemctl start systemd-logind
"""

FIRST_BOOT = """
useradd --create-home ann
systemctl start "user@$(id -u ann)"
ann 'crontab /crontab'
ann 'scheduler install --from-crontab --dry-run' | grep 'the 2 jobs of your crontab'
test ! -e /home/ann/.config/ringwise

ann 'scheduler install --from-crontab </dev/null 2>&1' > /tmp/first
grep 'Your crontab is unchanged' /tmp/first
# Whether a user may enable lingering depends on polkit.
test -e /var/lib/systemd/linger/ann || grep 'sudo loginctl enable-linger' /tmp/first
loginctl enable-linger ann
ann 'crontab -l | cmp - /crontab'
ann 'scheduler status' | grep 'backup.*paused'
ann 'echo y | scheduler install --from-crontab' | grep 'cron does not'
test "$(ann 'crontab -l' | grep -c '^#scheduler# ')" = 2

ann '(crontab -l; echo "@yearly date") | crontab -'
ann 'scheduler install --from-crontab </dev/null' && exit 1
ann 'scheduler status' | grep -E 'paused|date' && exit 1
ann 'crontab -l | grep -v date | crontab -'

ann 'scheduler run --wait backup' && exit 1
eventually grep 'the disk of ann is missing' /tmp/mail
grep '^To: ann@example.org' /tmp/mail
ann 'systemctl --user restart scheduler'
eventually ann 'scheduler status | grep "backup  *failed.*-02-29 02:30:00"'
test "$(ann 'scheduler logs backup')" = 'the disk of ann is missing'
test ! -e /home/ann/boots
sync
"""

SECOND_BOOT = """
eventually test -s /home/ann/boots
ann 'scheduler logs backup' | grep missing
ann 'scheduler uninstall --yes'
ann 'crontab -l | cmp - /crontab'
ann 'scheduler status' && exit 1
ann 'scheduler install && scheduler status && scheduler uninstall' | grep 'backup.*paused'

scheduler install
test "$(echo 'id -u' | scheduler submit --wait --interpreter sh -)" = 0
scheduler uninstall
test ! -e /etc/systemd/system/scheduler.service -a -e /var/lib/ringwise/scheduler/cluster.key
"""


def test_a_crontab_moves_to_a_service_and_back():
    with overlay() as root:
        shutil.copy(SCHEDULER, root / "usr/bin/scheduler")
        (root / "crontab").write_text(CRONTAB)
        programs = {
            "usr/bin/backup": 'echo "the disk of $(whoami) is missing"; exit 1',
            "usr/sbin/sendmail": "cat >> /tmp/mail",
        }
        for name, script in programs.items():
            (root / name).unlink(missing_ok=True)
            (root / name).write_text(f"#!/bin/sh\n{script}\n")
            (root / name).chmod(0o755)
        boot(root, COMMON + FIRST_BOOT)
        boot(root, COMMON + SECOND_BOOT)
