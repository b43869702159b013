"""Runs one crontab under Debian's cron and then under the installed scheduler, in two boots of one container.

The differences that these tests allow are listed in docs/scheduler/crontab.md.
"""

import email.parser
import re
import shutil
from pathlib import Path

import pytest
from support.programs import SCHEDULER
from support.systemd import boot, overlay

pytestmark = [pytest.mark.root, pytest.mark.usefixtures("own_network")]

FILES = {
    "etc/environment": 'PATH=/ignored\nHOME=/ignored\nexport A=1\n  B="x y"\nC=a#b\nD="$A" # c\nOVERRIDDEN=no\n',
    "etc/default/locale": "LANG=C.UTF-8\nLC_TIME='C'\n",
    "etc/security/pam_env.conf": 'E DEFAULT="a b"\nF DEFAULT=unused OVERRIDE=${E}/c\n',
    "etc/security/limits.conf": "ann soft nofile 3000\n@staff - nofile 4000\n* - nofile 2000\n* soft core 8\n",
    "etc/security/limits.d/more.conf": "bob - priority 5\nbob hard cpu 600\nroot soft stack 16384\n",
    "etc/cron.d/disabled.bak": "@reboot root touch /out/disabled\n",
    "etc/cron.d/unfinished": "@reboot root touch /out/unfinished",
    "etc/cron.d/stranger": "@reboot root touch /out/stranger\n@reboot stranger true\n",
    "etc/cron.d/unquoted": "A=\n@reboot root touch /out/unquoted\n",
    "etc/cron.d/writable": "@reboot root touch /out/writable\n",
}

PROGRAMS = {
    # Like dma, this mailer delivers in a background process.
    "usr/sbin/sendmail": """file=$(mktemp); (echo "Call: $(id -un) $*"; cat) > $file
(sleep 0.3; cp $file /mail/.$$; mv /mail/.$$ /mail/$$) &""",
    # This program waits until the service has restarted, and then prints more than a pipe holds.
    "usr/bin/linger": "echo >> /out/began-$1; flock -s /gate true; seq 30000 && echo >> /out/survived-$1",
}

PREPARE = """
useradd --create-home --groups staff,users ann
useradd --create-home bob
useradd --expiredate 2001-01-01 expired
chmod 666 /etc/cron.d/writable
cp -a /etc/cron.d /original
"""

OBSERVE = """
await() { for _ in $(seq 600); do [ "$(ls $2 | wc -l)" -ge $1 ] && return; sleep 0.1; done 2>/dev/null; }
mkdir -m 777 /out /mail
exec 9> /gate
flock 9
systemctl start cron $service
await 6 '/out/began-*'
await $((mails - late_mails)) /mail
systemctl restart $service
flock -u 9
await 6 '/out/survived-*'
await $mails /mail
mkdir /$service
mv /out /mail /$service
"""

MOVE = """
scheduler install --from-cron-d writable && exit 1
scheduler install --from-cron-d ../crontab && exit 1
scheduler install --from-cron-d </dev/null | grep 'oracle is unchanged'
diff -r /original /etc/cron.d
scheduler install --from-cron-d --yes
scheduler install --from-cron-d --yes
echo 'drain-timeout = "2s"' >> /etc/ringwise/scheduler-node.toml
"""

UNDO = """
scheduler uninstall --yes
diff -r /original /etc/cron.d
test $(stat -c %a /etc/cron.d/oracle) = 644
"""

CRON_MAILS = 28


@pytest.fixture(scope="module")
def results(own_network):
    with overlay() as root:
        shutil.copy(SCHEDULER, root / "usr/bin/scheduler")
        for path in [root / "etc/crontab", *root.glob("etc/cron.d/*"), *root.glob("var/spool/cron/crontabs/*")]:
            path.unlink()
        files = FILES | {"etc/cron.d/oracle": Path(__file__).with_name("oracle.crontab").read_text()}
        for name, text in (files | PROGRAMS).items():
            (root / name).unlink(missing_ok=True)
            (root / name).write_text(f"#!/bin/sh\n{text}\n" if name in PROGRAMS else text)
            (root / name).chmod(0o755 if name in PROGRAMS else 0o644)
        boot(root, f"service=cron mails={CRON_MAILS} late_mails=1" + PREPARE + OBSERVE + MOVE)
        boot(root, f"service=scheduler mails={CRON_MAILS + 4} late_mails=2" + OBSERVE + UNDO)
        yield root / "cron", root / "scheduler"


def files_in(folder):
    def describe(path):
        text = re.sub(r"(?m)^(JOB_ID|ATTEMPT|SCHEDULE|SCHEDULED_TIME)=.*\n", "", path.read_text())
        return *text.splitlines(), path.stat().st_mode, path.stat().st_uid, path.stat().st_gid

    return {path.name: describe(path) for path in folder.glob("out/*")}


def mails_in(folder):
    mails = {}
    for path in folder.glob("mail/[0-9]*"):
        head, body = path.read_bytes().split(b"\n\n", 1)
        fields = email.parser.HeaderParser().parsestr(head.decode())
        assert fields["Subject"] not in mails, "a job has run twice"
        variables = {each for each in fields.get_all("X-Cron-Env", []) if re.match("<(SHELL|PATH|LOGNAME)=", each)}
        mails[fields["Subject"]] = {**fields, "X-Cron-Env": variables, "body": body}
    return mails


def test_environments_limits_and_surviving_processes_are_the_same(results):
    expected, found = map(files_in, results)
    assert sum(name.startswith("survived-") for name in expected) == 6 and len(expected) == 19
    assert found.keys() == expected.keys()
    for name, file in expected.items():
        assert found[name] == file, name


def test_every_mail_of_cron_is_sent_alike(results):
    expected, found = map(mails_in, results)
    assert len(expected) == CRON_MAILS
    for subject, mail in expected.items():
        assert found[subject] == mail, subject


def test_only_the_documented_mails_are_added(results):
    expected, found = map(mails_in, results)
    added = found.keys() - expected.keys()
    documented = ["list with a blank", "Job false .* exit status 1", "killed by signal 9", "Job linger.* interrupted"]
    assert len(added) == len(documented), added
    assert all(any(re.search(pattern, subject) for subject in added) for pattern in documented), added
