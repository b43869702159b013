"""Any name for a task, and delays beyond a week. Celery documents no restriction on `name`, `countdown` or `eta`."""

import datetime
import time

import pytest
import ringwise
from support.timeouts import WAIT_SECONDS_MAX

from faas.app_site import AppSite

STORES = ["log", "redis"]
DAY = 24 * 3600


@pytest.fixture
def site(stores, tmp_path):
    return AppSite(tmp_path, "reminders", stores.new_durable())


def test_a_task_may_have_any_name(site):
    tasks = site.imported()
    # The worker's task "send mail" must not be mistaken for the task "send" in the queue "mail".
    other = tasks.app.task(abs, name="send", queue="mail").delay(1)
    assert 'application "my shop" takes "send mail"' in tasks.named["send mail"].delay(1).status()["missing"]
    site.worker()
    for name, task in tasks.named.items():
        result = task.delay(6, 2)
        assert result.get(WAIT_SECONDS_MAX) == 3
        newest = site.service.get("/tasks", params={"function": name}).json()["tasks"][0]
        assert (newest["task_id"], newest["function"]) == (result.id, name)
    assert other.status()["attempts"] == 0
    with pytest.raises(ValueError, match="255 bytes"):
        tasks.app.task(abs, name="ü" * 128)


def test_long_delays_survive_a_restart(site):
    task = site.imported().named["send mail"]
    site.worker()
    earliest = time.time()
    delayed = {days: task.apply_async([1], countdown=days * DAY) for days in (8, 50, 36_500)}
    delayed[400] = task.apply_async([1], eta=datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=400))
    with pytest.raises(ringwise.ServiceError, match="delay_s"):
        task.apply_async([1], countdown=37_000 * DAY)
    site.service.kill()
    site.service.start()
    assert task.apply_async([1], countdown=0.01).get(WAIT_SECONDS_MAX) == 1
    for days, result in delayed.items():
        status = result.status()
        assert (status["state"], status["attempts"]) == ("delayed", 0)
        assert earliest - 1 < status["starts_at"] - days * DAY < time.time() + 1
