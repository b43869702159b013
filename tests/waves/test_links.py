"""Tests in Chromium that a link shows its wave or a reason, and that a student's waves and tasks stay where they are."""

import json

import pytest
from support.browser import Browser, shows
from support.waiting import until

from waves.server import Waves
from waves.test_lecture import click, go_to_the_end, open_page, run_echo, screen, text

GRID = ("--family", "grid", "--units", "9", "--balancer", "none")
# Goes through all steps, and returns the text and the classes of the units and links for each.
STEPS = """[...Array(Number(scrub.max) + 1).keys()].map(step => {
  scrub.value = step;
  scrub.dispatchEvent(new Event('input'));
  return [now.textContent, ...[...document.querySelectorAll('.unit, .link')].map(each => each.getAttribute('class'))];
})"""


@pytest.fixture(scope="module")
def browser():
    with Browser() as browser:
        screen(browser, 1366, height=768)
        yield browser


def link_to_the_end(browser):
    go_to_the_end(browser)
    browser.until("location.search.includes(`at=${scrub.max}&`)", "the URL contains the step")
    return browser.value("'/' + location.search + location.hash")


def test_a_link_keeps_dead_units_cut_links_and_the_order_of_timeouts_through_a_restart(browser):
    with Waves(*GRID) as net:
        net.ask("POST", f"/kill?unit={net.ports[4]}")
        net.ask("POST", f"/cut?a={net.ports[7]}&b={net.ports[8]}")
        run_echo(browser, net)
        steps, link = browser.value(STEPS), link_to_the_end(browser)
        assert "unit dead unreached" in steps[-1] and "link cut" in steps[0]
        assert sum("gets no reply" in step[0] for step in steps) >= 4
        browser.picture("waves-failures.png")
    with Waves(*GRID) as net:
        net.ask("POST", f"/kill?unit={net.ports[1]}")
        open_page(browser, net, link)
        shows(browser, "#when", "step")
        assert browser.value(STEPS) == steps


def test_a_link_is_refused_if_the_network_has_gained_a_link_or_the_link_is_incomplete(browser, tmp_path):
    def network(*links):
        file = tmp_path / "network.json"
        file.write_text(json.dumps({"nodes": list("abc"), "links": list(map(list, links))}))
        return Waves("--topology", file, "--balancer", "none")

    def check_refused(net, address, reason):
        open_page(browser, net, address)
        shows(browser, "#trouble", reason)
        assert text(browser, "when").startswith("live")

    with network("ab", "bc") as net:
        run_echo(browser, net)
        link = link_to_the_end(browser)
        check_refused(net, link.rpartition(".")[0], "the link is incomplete")
    with network("ab", "bc", "ac") as net:
        check_refused(net, link, "its units or links were different")
        run_echo(browser, net)
        check_refused(net, link.partition("#")[0], "is another one")


def test_balancing_waves_do_not_displace_a_students_wave(browser):
    with Waves(*GRID) as net:
        run_echo(browser, net)
        wave = browser.value("which.value")
        for count in range(2, 70):
            net.ask("POST", "/waves?purpose=rebalance")
            shows(browser, "#over", str(count))
        assert wave in browser.value("[...document.querySelectorAll('#waves td:first-child')].map(c => c.textContent)")
        open_page(browser, net)
        browser.until(f"which.value === '{wave}'", "the echo is offered")
        assert len(net.get(f"/wave/{wave}")["steps"]) == 25


@pytest.fixture
def long_tasks(tmp_path, monkeypatch):
    (tmp_path / "config.json").write_text('{"task_time": 3600}')
    monkeypatch.chdir(tmp_path)


def test_tasks_for_a_dead_unit_load_no_other_unit(browser, long_tasks):
    with Waves(*GRID) as net:
        open_page(browser, net, f"/?unit={net.ports[4]}")
        shows(browser, "[data-kit=state]", "live")
        click(browser, "kill")
        shows(browser, "#kill", "Revive")
        click(browser, "tasks-10")
        shows(browser, "#trouble", "dead")
        assert net.get("/imbalance")["load"] == 0


def test_a_balanced_network_has_the_colour_of_the_average_however_busy_it_is(browser, long_tasks):
    with Waves(*GRID) as net:
        open_page(browser, net)
        for tasks in [4, 96]:
            for port in net.ports:
                net.ask("POST", f"/tasks?unit={port}&count={tasks}")
            until(lambda: text(browser, "tasks") == str(sum(net.loads())), "the page to show the tasks")
            fills = set(browser.value("[...document.querySelectorAll('.unit')].map(each => each.style.fill)"))
            if tasks == 4:
                one_for_each_cpu = fills
        assert fills == one_for_each_cpu and len(fills) == 1
