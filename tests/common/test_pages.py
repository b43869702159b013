"""Tests in Chromium that no page looks healthy while its server is frozen or gone."""

import signal
import subprocess

import pytest
from support.browser import Browser, click, shows
from support.ports import claim
from support.processes import Process, freeze, ready
from support.programs import PROGRAMS

# The page's port follows each command.
PAGES = {
    "balancer": ("serve --replicas 0 --port 0 --admin-port", "/"),
    "dht": ("serve --durability memory --port 0 --metrics-port", "/"),
    "faas": ("serve --mode pull --store memory --dispatch-port 0 --port", "/ui/"),
    "scheduler": ("serve --data data --link-port 0 --port", "/"),
    "waves": ("up --balancer none --page-port 0 --unit-ports 0 --port", "/"),
}
IS_GREY = "getComputedStyle(document.querySelector('main')).filter.includes('grayscale')"


def is_live(browser):
    shows(browser, "[data-kit=state]", "live")
    browser.until(f"!{IS_GREY} && !document.querySelector('.stale-warning')", "the values are current")


def is_old(browser):
    shows(browser, "[data-kit=state]", "no connection")
    shows(browser, ".stale-warning", "The values on this page are old.")
    assert browser.value(IS_GREY)


def start(program, port, folder):
    words = PAGES[program][0].split()
    process = Process([PROGRAMS / program, *words, port], cwd=folder, stdout=subprocess.PIPE, text=True)
    ready(process, program)
    return process


@pytest.mark.parametrize("program", PAGES)
def test_page_marks_its_values_as_old_until_the_server_is_back(program, tmp_path):
    port = claim()
    with Browser() as browser:
        with start(program, port, tmp_path) as server:
            browser.ask("Page.navigate", url=f"http://127.0.0.1:{port}{PAGES[program][1]}")
            is_live(browser)
            freeze(server)
            is_old(browser)
            browser.picture(f"{program}-frozen.png")
            server.send_signal(signal.SIGCONT)
            is_live(browser)
        is_old(browser)
        with start(program, port, tmp_path):
            is_live(browser)
        assert not [each for each in browser.wrong if "exceptionDetails" in each]


def test_page_of_waves_forgets_the_waves_from_before_a_restart(tmp_path):
    port = claim()
    with Browser() as browser:
        with start("waves", port, tmp_path):
            browser.ask("Page.navigate", url=f"http://127.0.0.1:{port}/")
            is_live(browser)
            click(browser, "#echo")
            browser.until("which.value !== ''", "the wave is open")
        with start("waves", port, tmp_path):
            browser.until("which.innerText === 'all events'", "no wave is listed")
