"""Tests the scheduler's web interface in Chromium."""

import json

from faas.page import is_red
from support.browser import Browser, check_layout, click, shows
from support.timeouts import STABLE_LEASES

from scheduler.cluster import LEAP_DAY
from scheduler.server import Scheduler

PIPELINE = """
timezone = "Europe/Berlin"
job.extract = { command = "echo 1,2 > 'orders #1.csv'", outputs = "orders #1.csv", schedule = "CRON" }
job.clean = { command = "test -e FIXED || { echo '<b>no rows</b>' >&2; exit 3; }", after = "extract" }
job.resize-product-pictures = { command = "true", array = "1-3", after = "extract" }
job.load = { command = "echo loaded", after = ["clean", "extract"] }
job.report = { command = "echo sent", after-any = ["load", "resize-product-pictures"] }
"""


def set_filter(browser, name, value):
    field = f"document.querySelector('[data-filter={name}]')"
    browser.value(f"{field}.value = {json.dumps(value)}")
    browser.value(f"['input', 'change'].forEach((kind) => {field}.dispatchEvent(new Event(kind)))")


def has(browser, count, selector):
    browser.until(f"document.querySelectorAll('{selector}').length === {count}", f"{count} of {selector}")


def check_schedules(browser):
    shows(browser, "#schedules-pager", "1 to 6 of 21")
    click(browser, "#schedules-pager .next")
    shows(browser, "#schedules-pager", "7 to 12 of 21")
    set_filter(browser, "search", "extr")
    has(browser, 1, "#schedules li")
    click(browser, "[data-post$=pause]")
    shows(browser, "#schedules", "paused")
    click(browser, "[data-post$=resume]")
    shows(browser, "#schedules", "next ")


def check_failed_run(browser):
    click(browser, "[data-post$=run]")
    shows(browser, "#run-heading h2", "failed")
    for count, selector in [(3, "a.finished"), (1, "a.failed"), (1, "a.skipped"), (2, ".any")]:
        has(browser, count, f"#graph {selector}")
    has(browser, 5, "#jobs tr")
    shows(browser, "#jobs", "<b>no rows</b>")
    shows(browser, "#schedules", "failed")
    has(browser, 1, "#schedules .failed")
    has(browser, 1, "#jobs .state.failed")
    assert all(is_red(browser, f"{part} .failed") for part in ["#graph", "#jobs", "#schedules"])
    assert browser.value("fetch(document.querySelector('.files a').href).then((file) => file.text())") == "1,2\n"
    check_layout(browser, "run", "scheduler")
    click(browser, '#jobs a.finished[href*="array="]')
    has(browser, 3, "#jobs tr")
    shows(browser, "#jobs", "pictures[2]")
    browser.value("history.back()")
    has(browser, 5, "#jobs tr")
    set_filter(browser, "state", "skipped")
    has(browser, 1, "#jobs tr")


def check_form(browser):
    set_filter(browser, "search", "")
    browser.value("own.elements.program.value = 'import time; print(6 * 7); time.sleep(600)'; own.requestSubmit()")
    shows(browser, "#jobs .live", "42")
    check_layout(browser, "jobs", "scheduler")
    click(browser, "#jobs [action$=cancel] button")
    has(browser, 1, "#jobs .cancelled")


def check_paging(browser, scheduler):
    array = scheduler.send("", array="1-60", labels={"host": "absent"})
    click(browser, f'#jobs a[href*="{array}&"]')
    has(browser, 50, "#jobs tr")
    click(browser, "#jobs-pager .next")
    has(browser, 10, "#jobs tr")


def check_demonstration(browser, scheduler):
    is_shown = "document.getElementById('demo').checkVisibility()"
    assert not browser.value(is_shown)
    click(browser, 'nav [href="#demo"]')
    click(browser, "[name=generate_payload]")
    shows(browser, "#demo .payload", "time.sleep")
    # The button has reloaded the page. This class shows that its script is running again.
    has(browser, 1, "body.has-jobs")
    browser.value("window.confirm = (question) => { window.asked = question; return false; }")
    click(browser, "#nodes button")
    assert "running jobs will be killed" in browser.value("window.asked")
    assert scheduler.ask("GET", "/metrics", at=scheduler.nodes[0])[0] == 200


def test_the_page_shows_and_operates_schedules_runs_and_jobs():
    with Scheduler(*STABLE_LEASES, workers=1) as scheduler, Browser() as browser:
        fixed = scheduler.home / "fixed"
        pipeline = PIPELINE.replace("FIXED", str(fixed)).replace("CRON", LEAP_DAY)
        scheduler.run("apply", "--name", "nightly", "-", text=pipeline)
        many = "".join(f"job.backup-{n} = {{ command = 'true', schedule = '{LEAP_DAY}' }}\n" for n in range(20))
        scheduler.run("apply", "--name", "shops", "-", text=many)

        browser.ask("Page.navigate", url="http://{}:{}/".format(*scheduler.client))
        check_schedules(browser)
        check_failed_run(browser)
        fixed.touch()
        click(browser, "#run [data-post$=retry]")
        has(browser, 5, "#graph a.finished")
        check_form(browser)
        check_paging(browser, scheduler)

        check_demonstration(browser, scheduler)

        node = "http://{}:{}/".format(*scheduler.nodes[0])
        browser.ask("Page.navigate", url=node)
        shows(browser, "h1", "Node")
        scheduler.send("", name="latest")
        shows(browser, "#jobs", "latest")
        # A request may be refused during an election, and the page then repeats it.
        assert not [each for each in browser.wrong if "status of 503" not in str(each)], browser.wrong
