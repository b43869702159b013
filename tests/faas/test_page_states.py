"""The page of faas in Chromium: retries, applications, a read-only token, and a service that freezes or restarts."""

import math
import signal

import pytest
from support.browser import Browser, click, shows
from support.processes import freeze
from support.waiting import until

from faas.app_site import TOKEN, AppSite
from faas.server import Faas

STORES = ["log", "redis"]
READER = "the-token-of-a-reader"
ERROR = "ZeroDivisionError: division by zero"


@pytest.fixture
def site(stores, tmp_path):
    readers = tmp_path / "readers"
    readers.touch(0o600)
    readers.write_text(READER)
    site = AppSite(tmp_path, "reminders", stores.new_durable(), "--read-token-file", readers)
    site.worker()
    divide = site.imported().named["send mail"]
    site.failed, site.retried = divide.delay(1, 0), divide.apply_async([1, 0], retries=1, retry_delay=3600)
    until(lambda: site.failed.ready() and site.retried.status()["state"] == "delayed")
    return site


def open_page(browser, address, token=""):
    browser.ask("Emulation.setDeviceMetricsOverride", width=1366, height=768, deviceScaleFactor=1, mobile=False)
    browser.ask("Network.setExtraHTTPHeaders", headers={"Authorization": f"Bearer {token}"} if token else {})
    browser.ask("Page.navigate", url=address)


def visible(browser, *ids):
    return [each for each in ids if browser.value(f"document.getElementById('{each}').checkVisibility()")]


def test_a_retry_shows_its_last_error_through_a_freeze_and_a_restart(site):
    with Browser() as browser:
        open_page(browser, f"{site.service.base}/ui/", TOKEN)
        shows(browser, "#list", f", after {ERROR}")
        shows(browser, "#workers", 'app "my shop"\t1')
        browser.picture("faas-application.png")
        click(browser, f'#list a[href*="{site.retried.id}"]')
        shows(browser, "#facts", f"Last error\n{ERROR}")
        shows(browser, "#output-note", "prints to the log of its worker")
        browser.picture("faas-retry.png")
        assert not browser.wrong, browser.wrong

        freeze(site.service.process)
        shows(browser, ".stale-warning", "The values on this page are old.")
        browser.picture("faas-retry-frozen.png")
        site.service.process.send_signal(signal.SIGCONT)
        browser.until("!document.querySelector('.stale-warning')", "the page is current again")

        site.service.kill()
        shows(browser, "#details-trouble", "not responding")
        site.service.start()
        browser.until("document.getElementById('details-trouble').hidden", "the dialog has recovered")
        shows(browser, "#facts", f"Last error\n{ERROR}")
        site.retried.revoke()
        shows(browser, "#facts", "the task was revoked")
        shows(browser, "#list", "the task was revoked")


def test_a_read_only_token_sees_the_status(site):
    with Browser() as browser:
        open_page(browser, f"{site.service.base}/ui/#task={site.failed.id}", READER)
        shows(browser, "#facts", "failed\nError\nZeroDivisionError\n")
        shows(browser, "#output-note", "read-only token")
        assert not visible(browser, "details-trouble", "retry", "traceback")
        browser.picture("faas-read-only.png")
        browser.value(f"location.hash = 'task={site.retried.id}'")
        shows(browser, "#facts", "Last error\nZeroDivisionError\n")
        assert not visible(browser, "details-trouble", "cancel")
        assert "division by zero" not in browser.value("document.body.innerText")


def test_the_tables_fit_and_list_each_function_once():
    with Faas("--workers", "2", mode="local") as faas, Browser() as browser:
        for _ in range(3):
            task = faas.execute(faas.register(math.factorial, "factorial"), -1)
            assert faas.result(task)[0] == "FAILED"
        open_page(browser, f"{faas.base}/ui/")
        shows(browser, "#jails", "Sandbox restrictions: ")
        shows(browser, "#functions", "factorial")
        assert browser.value("document.querySelectorAll('#functions tbody tr').length") == 1
        clipped = "[...document.querySelectorAll('.scroll, td')].filter((it) => it.scrollWidth > it.clientWidth).length"
        assert browser.value(clipped) == 0
        browser.picture("faas-tables.png")
        click(browser, f'#list a[href*="{task}"]')
        shows(browser, "#traceback", "ValueError")
        assert "ringwise_slot" not in browser.value("document.getElementById('traceback').innerText")
