"""Failures on the page, in the metrics and in the log.

The controls are documented: Flower counts by task name and shows a failed task's arguments, and a worker of Celery
logs each task that it does not know.
"""

import collections
import datetime
import re
import uuid

import pytest
import redis
import ringwise
from ringwise import argument_text
from support.browser import Browser, check_layout, click, shows
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import TOKEN, AppSite
from faas.server import Faas

STORES = ["log", "redis"]
READER = "the-token-of-a-reader"
MARKUP = "<img src=x onerror=alert(1)>"
SERIES = re.compile(r'faas_function_(\w+)_total\{core="\d+",function="((?:[^"\\]|\\["\\n])*)"(?:,how="(\w+)")?\} (\d+)')


class Explosive:
    def __repr__(self):
        raise AssertionError("the application's __repr__ was called")


@pytest.fixture
def site(stores, tmp_path):
    readers = tmp_path / "readers"
    readers.touch(0o600)
    readers.write_text(READER)
    site = AppSite(tmp_path, "reminders", stores.new_durable(), "--read-token-file", readers)
    site.worker()
    return site


def failed(result):
    until(result.ready, "the task to end")
    assert result.status()["state"] == "failed"
    return result


def arguments(site, result):
    return site.service.get(f"/arguments/{result.id}").json()["arguments"]


def metrics_by_name(service):
    sums = collections.Counter()
    for line in service.get("/metrics").text.splitlines():
        if line.startswith("faas_function_"):
            metric, label, how, count = SERIES.fullmatch(line).groups()
            sums[re.sub(r"\\(.)", r"\1", label), how or metric] += int(count)
    return +sums


def test_the_short_form_is_bounded_and_runs_no_code_of_the_application():
    def short(*args, **kwargs):
        return argument_text.trailer(args, kwargs)[:-6].decode()

    assert short() == "()"
    assert short(1, None, [2.5], to={"a": b"b"}, on=Explosive()) == "(1, None, [2.5], to={'a': b'b'}, on=<Explosive>)"
    assert short(datetime.date(2027, 1, 5), 10**5000, "\ud800") == "(date(2027-01-05), <int>, '\\ud800')"
    assert short("x" * 10**6, 7) == f"('{'x' * 40}'…, 7)"
    cycle = []
    cycle += [cycle] * 1000
    for args in ([cycle], range(10**5), [dict.fromkeys(range(10**5))]):
        assert len(short(*args, last=1)) <= 203


def test_tasks_are_counted_by_name(site):
    tasks = site.imported()
    expected = collections.Counter()
    for name, task in tasks.named.items():
        task.delay(1).get(WAIT_SECONDS_MAX)
        failed(task.apply_async([1, 0], retries=2, retry_delay=0))
        # Another queue makes this a second function with the same name.
        assert task.apply_async([1], queue="absent").cancel()
        task.apply_async([1], countdown=3600)
        label = name.replace("\n", "\\n").replace("\0", "\\u{0}")
        expected.update({(label, "completed"): 1, (label, "failed"): 1, (label, "cancelled"): 1, (label, "retries"): 2})
    counts = {"queued": 1, "running": 0, "completed": 1, "failed": 1, "cancelled": 1}
    rows = [{"name": name, "count": 4, "counts": counts} for name in sorted(tasks.named)]
    assert site.service.get("/names").json() == {"names": rows}
    until(lambda: metrics_by_name(site.service) == expected, lambda: f"{expected}: {metrics_by_name(site.service)}")
    assert "(two\\nlines\\u{0}) failed" in site.service.process.logged()


def test_arguments_outlive_timeouts_crashes_and_restarts(site):
    tasks = site.imported()
    divide = tasks.named["send mail"]
    hidden = ringwise.App("my shop", site.service.base, TOKEN).task(abs, name="send mail")
    expected = {
        failed(divide.delay(7, divisor=0)): "(7, divisor=0)",
        failed(divide.delay(7, 0, blob=bytes(9 << 20))): f"(7, 0, blob={bytes(40)!r}…)",
        failed(tasks.hang.delay("slow")): "('slow')",
        failed(tasks.crash.delay("fatal")): "('fatal')",
        failed(hidden.delay(7, 0)): None,
        divide.apply_async([1], countdown=3600): None,
    }
    site.service.kill()
    site.service.start()
    assert [arguments(site, result) for result in expected] == list(expected.values())
    assert site.service.get(f"/arguments/{uuid.uuid4()}").status_code == 404


def test_a_read_only_token_cannot_read_arguments(site):
    result = failed(site.imported().named["send mail"].delay(1, 0, password="private-word"))
    assert "private-word" in arguments(site, result)
    site.service.http.headers["Authorization"] = f"Bearer {READER}"
    for route in ("arguments", "result", "output", "app/payload"):
        assert site.service.get(f"/{route}/{result.id}").status_code == 403
    for path in ("", "tasks", "names", "functions", "groups", "workers", "metrics", f"status/{result.id}"):
        response = site.service.get(f"/{path}")
        assert response.status_code == 200 and "private-" not in response.text, path
    assert "private-" not in site.service.process.logged()


def test_the_page_counts_by_name_and_shows_arguments(tmp_path):
    site = AppSite(tmp_path, "reminders", "memory")
    site.worker()
    tasks = site.imported()
    for task in tasks.named.values():
        task.delay(1).get(WAIT_SECONDS_MAX)
    for _ in range(2):
        failed(tasks.named[MARKUP].delay(7, 0, note=MARKUP, lines=list(range(1000))))
    with Browser() as browser:
        browser.ask("Network.setExtraHTTPHeaders", headers={"Authorization": f"Bearer {TOKEN}"})
        browser.ask("Page.navigate", url=f"{site.service.base}/ui/")
        shows(browser, "#names tbody tr", f"{MARKUP}\t3\t2\t1\t0\t0\t0")
        shows(browser, "#names", "billing/run: März, 請求 🧾\t1\t0\t1")
        check_layout(browser, "names", "faas")
        click(browser, "#names td.bad a")
        shows(browser, "#tasks-count", "2 tasks")
        click(browser, "#list a")
        shows(browser, "#facts", f"(7, 0, note='{MARKUP}', lines=[0, 1, 2, ")
        check_layout(browser, "arguments", "faas")
        assert browser.value("document.images.length") == 0 and not browser.wrong, browser.wrong


def test_one_service_of_a_shared_store_logs_the_summary(shared_stores, tmp_path):
    """The simulation `summaries` covers the service's own log, whose minute cannot be shortened."""
    store = shared_stores.new()
    site = AppSite(tmp_path, "reminders", store, "--results-max", 2)
    tasks = site.imported()
    site.worker()
    for _ in range(5):
        tasks.named["send mail"].delay(1).get(WAIT_SECONDS_MAX)
    unknown = tasks.app.task(abs, name="sned\nmail")
    for priority in (0, 0, 1):
        unknown.apply_async([1], priority=priority)
    until(lambda: site.service.get("/tasks").json()["count"] == 5, "the eviction")
    with Faas("--results-max", 2, store=store) as other, redis.Redis.from_url(shared_stores.url, protocol=2) as server:
        # This makes the summary due, as if a minute had passed.
        server.hset(f"{{{store.split('=')[1]}}}:totals", "summarized_at", 1)

        def logged():
            return site.service.process.logged() + other.process.logged()

        reason = 'no connected worker of the application "my shop" takes "sned\\nmail"'
        until(lambda: f"3 tasks are waiting, because {reason}" in logged(), logged)
    assert sum(map(int, re.findall(r"(\d+) results? w\w+ evicted", logged()))) == 3
