"""Sends mail through Debian's mailers, under the packaged unit and under the units of `scheduler install`."""

import re
import subprocess
from pathlib import Path

import pytest
from support.programs import SCHEDULER
from support.systemd import boot, command, overlay

pytestmark = [pytest.mark.by_hand, pytest.mark.usefixtures("packages", "own_network")]

SETUP = {
    "exim4-daemon-light": "",
    "postfix": "postconf -e mydestination=ringwise.test myorigin=ringwise.test; newaliases; postfix start",
    "dma": "echo 'MAILNAME ringwise.test' > /etc/dma/dma.conf; touch /etc/aliases",
    "msmtp-mta": """printf 'account default\\nhost 127.0.0.1\\nport 2525\\nfrom cron@ringwise.test\\n' > /etc/msmtprc
systemd-run msmtpd --port=2525 --command='cat >> /var/mail/ann; true'""",
}

INSTALL = """
eventually() { for _ in $(seq 300); do "$@" && return; sleep 0.1; done 2>/dev/null; journalctl -n 40; return 1; }
ann() { setpriv --reuid ann --regid ann --init-groups env -i HOME=/home/ann XDG_RUNTIME_DIR=/run/user/$(id -u ann) \\
    PATH=/usr/bin:/bin "$@"; }
echo '127.0.0.1 ringwise.test ringwise localhost' > /etc/hosts
hostname ringwise
useradd --create-home ann
systemd-sysusers
DEBIAN_FRONTEND=noninteractive dpkg --no-triggers --install /packages/*.deb
"""

# Each unit must deliver a job's output, which the runner sends, and a notification, which the node sends.
CHECK = """
check() {
    printf 'MAILTO=ann\\n@yearly echo output-$(id -un)\\n@yearly false\\n' | $2 scheduler import-crontab --user $1 - |
        $2 scheduler apply --name $1 -
    $2 scheduler run --wait echo
    $2 scheduler run --wait false && exit 1
    eventually grep -x output-$1 /var/mail/ann
    eventually grep "^Job false .* of $1:false failed" /var/mail/ann
}
systemctl start ringwise-scheduler
check ringwise-scheduler
echo 'echo ann > ~/.forward; test -e ~ringwise-scheduler/.forward' | scheduler submit --interpreter sh --wait -
printf 'Subject: own\\n\\nnot-forwarded\\n' | sendmail ringwise-scheduler
test -e /etc/msmtprc || eventually grep not-forwarded /var/mail/ringwise-scheduler
echo '@yearly sleep 987 &' | scheduler import-crontab - | scheduler apply -
scheduler run --wait job
systemctl restart ringwise-scheduler
pgrep -fx 'sleep 987'
systemctl stop ringwise-scheduler
scheduler install
check root
scheduler uninstall
systemctl start systemd-logind "user@$(id -u ann)"
ann scheduler install
check ann ann
"""


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    folders = {mailer: tmp_path_factory.mktemp(mailer) for mailer in SETUP}
    for mailer, folder in folders.items():
        plan = command("apt-get", "install", "--simulate", "--reinstall", "--no-install-recommends", mailer)
        subprocess.run(["apt-get", "download", *re.findall(r"(?m)^Inst (\S+)", plan)], cwd=folder, check=True)
    return folders


@pytest.mark.parametrize("mailer", SETUP)
def test_mail_is_delivered_under_every_unit(mailer, packages):
    with overlay() as root:
        command("cp", "-r", str(packages[mailer]), str(root / "packages"))
        files = Path(__file__).parents[2] / "scripts/packages/files"
        command(str(files), str(Path(SCHEDULER).parent), "scheduler", str(root))
        boot(root, INSTALL + SETUP[mailer] + CHECK)
