"""Moves a job from cron to the scheduler, back, and again, around the starts of real minutes. It takes up to five minutes."""

import shutil

import pytest
from support.programs import SCHEDULER
from support.systemd import boot, overlay

pytestmark = [pytest.mark.by_hand, pytest.mark.usefixtures("own_network")]

SCRIPT = r"""
at_second() { sleep $((($1 + 60 - $(date +%-S)) % 60)); }
rm -f /etc/crontab /etc/cron.d/* /var/spool/cron/crontabs/*
echo '* * * * * root echo $(($(date +\%s) / 60)) ${JOB_ID:+scheduler} >> /runs' > /etc/cron.d/tick
at_second 50; systemctl start cron
at_second 58; scheduler install --from-cron-d --yes
at_second 59; scheduler uninstall --yes
at_second 1; scheduler install --from-cron-d --yes
at_second 59; sleep 10
"""


def test_every_minute_has_exactly_one_run():
    with overlay() as root:
        shutil.copy(SCHEDULER, root / "usr/bin/scheduler")
        boot(root, SCRIPT)
        runs = [line.split() for line in (root / "runs").read_text().splitlines()]
    assert [int(minute) - int(runs[0][0]) for minute, *_ in runs] == [0, 1, 2, 3], runs
    assert ["scheduler" in run for run in runs] == [False, True, False, True]
