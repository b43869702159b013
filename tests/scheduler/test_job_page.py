"""Tests in Chromium that an operator can read a job's output, and that the pages do not get in the way."""

import signal

import pytest
from common.test_pages import is_live, is_old
from support.browser import Browser, check_layout, click, shows
from support.processes import freeze
from support.timeouts import STABLE_LEASES
from support.waiting import until

from scheduler.server import Scheduler
from scheduler.single import Single

BACKUP = """echo "attempt $ATTEMPT"; echo 'pg_dump: <b>disk full</b>' >&2; seq 500 >&2; seq 500; exit 3"""
# Prints more lines when the file `more` appears.
CHATTY = "seq 300; until [ -e {0}/more ]; do sleep 0.1; done; seq 301 400; sleep 600"


@pytest.fixture(scope="module")
def browser():
    with Browser() as browser:
        yield browser


@pytest.fixture
def node(browser):
    with Single("--cpu=4") as node:
        yield node
        browser.ask("Page.navigate", url="about:blank")
    assert not [each for each in browser.wrong if "exceptionDetails" in each]


def visit(browser, scheduler, path="/"):
    browser.ask("Emulation.setDeviceMetricsOverride", width=1366, height=768, deviceScaleFactor=1, mobile=False)
    browser.ask("Page.navigate", url=f"http://{scheduler.address(0)}{path}")
    is_live(browser)


def read_from_the_middle(browser, selector):
    """Scrolls an element and selects a part of its text. Returns a function that checks that both have stayed."""
    browser.value(f"""{{
        const place = document.querySelector('{selector}');
        place.scrollTop = 40;
        getSelection().setBaseAndExtent(place.firstChild, 0, place.firstChild, 5);
    }}""")
    position = f"[document.querySelector('{selector}').scrollTop, getSelection().toString()]"

    def check():
        assert browser.value(position) == [40, "1\n2\n3"]

    check()
    return check


def test_a_job_has_a_page_with_its_streams_attempts_and_placement(browser):
    with Scheduler(*STABLE_LEASES, workers=1) as scheduler:
        job = scheduler.send(BACKUP, interpreter="sh", name="backup", retries=1, retry_delay_s=0.01)
        worker = scheduler.wait(job)["worker"]
        visit(browser, scheduler)
        click(browser, "#jobs .hash")
        shows(browser, "#job-heading", "backup")
        shows(browser, "#reason", "exit status 3")
        shows(browser, "#stderr", "pg_dump: <b>disk full</b>\n1\n")
        shows(browser, "#stdout", "attempt 2\n")
        shows(browser, "#attempts", f"{worker} scores")
        shows(browser, "#attempts", "unreserved:")
        browser.picture("scheduler-job-1366.png")
        check_layout(browser, "job", "scheduler")
        click(browser, '#attempts [href="?attempt=1"]')
        shows(browser, "#stdout", "attempt 1\n")
        download = "fetch(document.getElementById('stdout-link').href).then((file) => file.text())"
        assert browser.value(download).startswith("attempt 1\n")
        click(browser, "#job-heading button")
        shows(browser, "#attempts", "Attempt 3")
        visit(browser, scheduler, "/jobs/0123456789abcdef")
        shows(browser, "#job-heading", "no such job")


def test_updates_keep_the_scroll_position_and_the_selection(browser, node):
    done = node.serve().submit("seq 100")
    node.run("result", "--wait", done)
    chatty = node.submit(CHATTY.format(node.home))
    visit(browser, node)
    shows(browser, "#jobs .live", "300")
    for name, selector in [("first", f'[data-id="{done}"] .result pre'), ("second", "#jobs .live")]:
        check = read_from_the_middle(browser, selector)
        node.submit(f"echo {name} | rev")
        shows(browser, "#jobs", name[::-1])
        check()
    visit(browser, node, f"/jobs/{chatty}")
    shows(browser, "#stdout", "300")
    check = read_from_the_middle(browser, "#stdout")
    (node.home / "more").touch()
    shows(browser, "#stdout", "400")
    click(browser, "#job-heading button")
    shows(browser, "#job-heading", "cancelled")
    check()


def test_a_double_click_runs_a_program_once(browser, node):
    visit(browser, node.serve())
    browser.value("own.elements.program.value = 'print(6 * 7)'")
    box = browser.value("own.scrollIntoView(), own.querySelector('button').getBoundingClientRect().toJSON()")
    for count in [1, 2]:
        for kind in ["mousePressed", "mouseReleased"]:
            where = {"x": box["x"] + 5, "y": box["y"] + 5}
            browser.ask("Input.dispatchMouseEvent", type=kind, button="left", clickCount=count, **where)
    shows(browser, "#jobs", "42")
    browser.value("own.elements.program.value = 'print(7 * 8)'; own.requestSubmit(); own.requestSubmit()")
    shows(browser, "#jobs", "56")
    assert node.query("jobs")["count"] == 2
    # Later, the same program can be run again on purpose.
    until(lambda: browser.value("own.requestSubmit()") or node.query("jobs")["count"] > 2, "a third job")


def test_a_long_job_stays_visible_behind_newer_jobs(browser, node):
    job = node.serve().submit("echo copying; sleep 600", "--name", "backup")
    for _ in range(51):
        node.submit("true", "--label", "host=absent")
    visit(browser, node)
    shows(browser, "#running", "backup")
    assert job not in browser.value("document.getElementById('jobs').innerText")
    assert "scheduler apply" not in browser.value("document.getElementById('overview').innerText")
    click(browser, "#running a")
    shows(browser, "#stdout", "copying")
    shows(browser, "#facts", "Running for")


def test_a_read_only_token_reads_a_job_and_cannot_cancel_it(browser):
    with Single("--read-token-file=readers").with_tokens("sesame\n") as node:
        (node.home / "readers").write_text("reader\n")
        (node.home / "readers").chmod(0o600)
        job = node.serve().submit("echo copying; sleep 600")
        browser.ask("Network.setExtraHTTPHeaders", headers={"Authorization": "Bearer reader"})
        for path, output, cancel in [
            ("/", ".live", "#jobs button"),
            (f"/jobs/{job}", "#stdout", "#job-heading button"),
        ]:
            visit(browser, node, path)
            shows(browser, output, "copying")
            click(browser, cancel)
            shows(browser, "#problem", "read")
            is_live(browser)
        browser.ask("Network.setExtraHTTPHeaders", headers={})
        assert "running" in node.run("list")
        node.run("cancel", job)


def test_the_page_of_a_job_survives_a_frozen_server_and_a_restart(browser, node):
    job = node.serve().submit('echo "attempt $ATTEMPT"; sleep 600')
    visit(browser, node, f"/jobs/{job}")
    shows(browser, "#stdout", "attempt 1")
    freeze(node.processes[1])
    is_old(browser)
    node.processes[1].send_signal(signal.SIGCONT)
    is_live(browser)
    node.kill(1)
    is_old(browser)
    node.serve()
    is_live(browser)
    last = until(lambda: (found := node.query(f"jobs/{job}"))["state"] == "running" and found["attempt"] - 1) + 1
    browser.until(f"document.getElementById('stdout').innerText === 'attempt {last}\\n'", "only the new output")


def test_the_demonstration_shows_a_crash_on_the_first_screen(browser):
    with Scheduler("--cpu=4", "--drain-timeout=1s", *STABLE_LEASES, workers=2) as scheduler:
        scheduler.settled()
        visit(browser, scheduler, "/#demo")
        assert "crash table" not in browser.value("document.body.innerText")
        click(browser, "[name=generate_payload]")
        click(browser, "[name=send_payload]")
        shows(browser, "#jobs b", "payload")
        until(lambda: scheduler.run("list").endswith("  payload"), "the payload's name in the list")
        scheduler.ask("GET", "/stop", at=scheduler.nodes[-1])
        shows(browser, "#problems code", "scheduler nodes")
        assert "`" not in browser.value("document.getElementById('problems').innerText")
        shows(browser, '#nodes [data-id="node-3"]', "Resume")
        assert browser.value("scrollY + document.getElementById('nodes').getBoundingClientRect().bottom") < 768
        assert browser.value("nodes.offsetWidth <= nodes.closest('.scroll').clientWidth"), "the buttons are clipped"
        browser.value("window.confirm = (question) => { window.asked = question; return true; }")
        click(browser, '#nodes [data-id="node-3"] button')
        assert browser.value("window.asked").startswith("Resume node-3?")
        shows(browser, '#nodes [data-id="node-3"]', "alive")
        click(browser, "[data-kit=theme]")
        assert browser.value("document.documentElement.dataset.theme") == "dark"
        click(browser, "[data-kit=pause]")
        shows(browser, "[data-kit=state]", "paused")
