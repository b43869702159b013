"""Tests the waves page in Chromium, as a teacher would use it.

The test runs the echo algorithm on a network of eight units (its nodes), and steps forwards and backwards through its
messages with buttons and keys. The page's URL must reopen the same step, and a saved file must play after the service
has stopped. No element may overlap another or be clipped on a phone, a laptop or a wide screen, in either theme.
"""

import json
import pathlib
import subprocess

import pytest
from support.browser import Browser
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from waves.server import Waves

UNITS = 8
# The network is a tree, and each link carries two messages.
MESSAGES = 2 * (UNITS - 1)

PAGE = pathlib.Path(__file__).parents[2] / "systems/waves/src/page"

# Finds text and controls that overlap each other, or that overflow their box or the page.
FAULTS = """(() => {
  const shown = [...document.querySelectorAll('button, label, select, output, .name, dt, dd, #now, h1, h2, h3, .value, .more, th, td')]
    .filter(each => each.getClientRects().length && each.textContent.trim() && getComputedStyle(each).visibility !== 'hidden');
  const text = each => `${each.tagName} ${each.id} “${each.textContent.trim().slice(0, 30)}”`;
  const boxes = shown.map(each => [each, each.getBoundingClientRect()]);
  const scrolls = each => each.closest('.scroll, .log, #unit');
  const faults = [];
  boxes.forEach(([one, a], index) => {
    if (!scrolls(one) && (a.left < -0.5 || a.right > innerWidth + 0.5)) faults.push(`${text(one)} is out of the page`);
    if (!(one instanceof SVGElement) && one.scrollWidth > one.clientWidth + 1 && one.clientWidth) faults.push(`${text(one)} is cut off`);
    const net = document.getElementById('net').getBoundingClientRect();
    if (one instanceof SVGElement && (a.left < net.left || a.right > net.right || a.top < net.top || a.bottom > net.bottom)) faults.push(`${text(one)} is out of the picture`);
    for (const [other, b] of boxes.slice(index + 1)) {
      if (one.contains(other) || other.contains(one) || Boolean(scrolls(one)) !== Boolean(scrolls(other))) continue;
      const [wide, high] = [Math.min(a.right, b.right) - Math.max(a.left, b.left), Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top)];
      if (wide > 1 && high > 1) faults.push(`${text(one)} and ${text(other)} overlap`);
    }
  });
  if (document.documentElement.scrollWidth > innerWidth) faults.push(`the page is ${document.documentElement.scrollWidth} wide`);
  return faults;
})()"""


def text(browser, name):
    return browser.value(f"document.getElementById('{name}').textContent")


def click(browser, name):
    browser.value(f"document.getElementById('{name}').click()")


def press(browser, key):
    """Presses a key that does not produce a character."""
    for kind in ["rawKeyDown", "keyUp"]:
        browser.ask("Input.dispatchKeyEvent", type=kind, key=key)


def screen(browser, width, light="light", height=900):
    size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500}
    browser.ask("Emulation.setDeviceMetricsOverride", **size)
    browser.ask("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": light}])


def open_page(browser, net, address="/"):
    browser.ask("Page.navigate", url="about:blank")
    browser.ask("Page.navigate", url=address if "://" in address else f"http://{net.at}{address}")
    browser.until("document.querySelectorAll('#net circle.unit').length >= 1", "the network is drawn")


def run_echo(browser, net):
    open_page(browser, net)
    browser.until("document.querySelector('[data-kit=state]').textContent === 'live'", "the page is live")
    click(browser, "echo")
    browser.until("document.getElementById('when').textContent.startsWith('step 0 ')", "the echo is at its start")


def go_to_the_end(browser):
    browser.value("{const s = document.getElementById('scrub'); s.value = s.max; s.dispatchEvent(new Event('input'))}")


def eight():
    return Waves("--units", str(UNITS), "--balancer", "none", "--edge-timeout", "10s")


@pytest.fixture
def net():
    with eight() as net:
        yield net


@pytest.fixture(scope="module")
def chromium():
    with Browser() as browser:
        yield browser


@pytest.fixture
def browser(chromium):
    """The module's browser, on an empty page of the default size and theme."""
    chromium.ask("Emulation.clearDeviceMetricsOverride")
    chromium.ask("Emulation.setEmulatedMedia", features=[])
    chromium.wrong.clear()
    yield chromium
    chromium.ask("Page.navigate", url="about:blank")


def test_the_unit_tests_of_the_page():
    subprocess.run(["node", "--test", *sorted(PAGE.glob("*.test.js"))], check=True, timeout=WAIT_SECONDS_MAX)


def test_an_echo_can_be_stepped_through(net, browser):
    screen(browser, 1280)
    run_echo(browser, net)
    assert int(browser.value("document.getElementById('scrub').max")) == MESSAGES
    narration, trees = [], []
    for step in range(MESSAGES + 1):
        if step > 0:
            click(browser, "next") if step % 2 else press(browser, "ArrowRight")
        assert text(browser, "when") == f"step {step} of {MESSAGES}", text(browser, "when")
        narration.append(text(browser, "now"))
        trees.append(browser.value("document.querySelectorAll('.link.tree').length"))
    assert "starts the echo" in narration[0] and "becomes its parent" in narration[1], narration
    assert f"decides: {UNITS} units took part" in narration[-1], narration
    assert trees[0] == 0 and trees[-1] == UNITS - 1 and trees == sorted(trees), trees
    for step in reversed(range(MESSAGES)):
        click(browser, "back") if step % 2 else press(browser, "ArrowLeft")
        assert (text(browser, "when"), text(browser, "now")) == (f"step {step} of {MESSAGES}", narration[step])
    browser.value("document.querySelectorAll('#net circle.unit')[1].dispatchEvent(new Event('click'))")
    assert "has not heard" in text(browser, "unit-knows"), text(browser, "unit-knows")
    go_to_the_end(browser)
    assert "has answered" in text(browser, "unit-knows"), text(browser, "unit-knows")
    browser.value("{const s = document.getElementById('speed'); s.value = s.max; s.dispatchEvent(new Event('input'))}")
    browser.key("s")
    browser.until(
        f"document.getElementById('when').textContent === 'step {MESSAGES} of {MESSAGES}'", "it plays to the end"
    )
    click(browser, "live")
    assert text(browser, "when").startswith("live"), text(browser, "when")
    browser.value("{const s = document.getElementById('which'); s.focus(); s.dispatchEvent(new Event('change'))}")
    browser.until(f"document.getElementById('when').textContent === 'step 0 of {MESSAGES}'", "it begins again")
    press(browser, "ArrowRight")
    assert text(browser, "when") == f"step 1 of {MESSAGES}", "the arrow key should not select another wave"
    browser.value("document.getElementById('which').focus()")
    press(browser, "ArrowUp")
    browser.until("document.getElementById('when').textContent.startsWith('live')", "a key chooses everything")
    press(browser, "ArrowDown")
    browser.until(
        f"document.getElementById('when').textContent === 'step 0 of {MESSAGES}'", "the next key selects the echo"
    )
    press(browser, "Enter")
    press(browser, "ArrowRight")
    assert text(browser, "when") == f"step 1 of {MESSAGES}", "after Enter, an arrow key should change the step"
    assert browser.wrong == [], browser.wrong


def test_finn_shows_both_sets(net, browser):
    screen(browser, 1280)
    open_page(browser, net)
    browser.until("document.querySelector('[data-kit=state]').textContent === 'live'", "the page is live")
    click(browser, "finn")
    browser.until("document.getElementById('which').value !== ''", "the wave can be stepped through")
    go_to_the_end(browser)
    assert text(browser, "now").endswith(f"The wave is over: {UNITS} of {UNITS} units have decided.")
    assert text(browser, "messages-name") == "Messages in Finn no. 1"
    knows = browser.value("[...document.querySelectorAll('#unit-knows dd')].map(each => each.textContent)")
    assert knows[3] == knows[4] and len(knows[3].split(", ")) == UNITS, knows
    assert browser.wrong == [], browser.wrong


def test_a_url_restores_the_step_and_a_saved_file_plays_offline(browser, tmp_path):
    screen(browser, 1280)
    with eight() as net:
        run_echo(browser, net)
        for _ in range(5):
            click(browser, "next")
        narration = text(browser, "now")
        browser.until("location.search.includes('at=5')", "the URL contains the step")
        open_page(browser, net, browser.value("location.href"))
        browser.until(f"document.getElementById('when').textContent === 'step 5 of {MESSAGES}'", "the step opens")
        assert text(browser, "now") == narration
        browser.ask("Page.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
        click(browser, "save")
        until(lambda: any(tmp_path.glob("*.html")), "the wave is saved")
        assert browser.wrong == [], browser.wrong
        browser.ask("Page.navigate", url="about:blank")
    [saved] = tmp_path.glob("*.html")
    open_page(browser, None, saved.as_uri())
    assert text(browser, "now") == narration
    click(browser, "back")
    assert text(browser, "when") == f"step 4 of {MESSAGES}"
    browser.key("l")
    assert text(browser, "when") == f"step 4 of {MESSAGES}", "a saved file should have no live view"
    browser.picture("saved.png")
    assert browser.value(FAULTS) == []
    assert browser.wrong == [], browser.wrong


def test_a_recorded_wave_shows_its_original_network_after_the_network_changes(net, browser):
    run_echo(browser, net)
    go_to_the_end(browser)
    narration = text(browser, "now")
    browser.until(f"location.search.includes('at={MESSAGES}')", "the URL contains the step")
    address = browser.value("location.href")
    browser.value("document.querySelectorAll('#net circle.unit')[1].dispatchEvent(new Event('click'))")
    click(browser, "kill")
    browser.until("document.querySelector('.unit.dead') !== null", "the killed unit is shown as dead")
    net.ask("POST", "/units")
    # The URL's fragment contains the wave's messages. Without the fragment, the page must fetch them from the
    # service.
    for each in [address, address.partition("#")[0]]:
        open_page(browser, net, each)
        browser.until("document.getElementById('when').textContent.startsWith('step')", "the step opens")
        assert text(browser, "now") == narration
        units = browser.value("[...document.querySelectorAll('.unit')].map(each => each.getAttribute('class'))")
        assert units == ["unit done"] * UNITS, units
    assert browser.wrong == [], browser.wrong


def test_dropping_a_file_on_the_page_loads_it_as_the_network(net, browser):
    name = "Zürich_" + "Halle_3_" * 7
    tree = json.dumps({"name": name, "children": [{"name": "<b>below"}]}, ensure_ascii=False)
    drop = """{const all = new DataTransfer(); all.items.add(new File([new Uint8Array(%r)], 'two.json'));
      document.body.dispatchEvent(new DragEvent('drop', { dataTransfer: all, bubbles: true, cancelable: true }))}"""
    screen(browser, 390)
    open_page(browser, net)
    browser.value(drop % list(tree.encode("latin-1")))
    browser.until("document.getElementById('trouble').textContent.includes('two.json')", "the page shows the error")
    browser.value(drop % list(tree.encode("utf-16")))
    browser.until("document.querySelectorAll('#net circle.unit').length === 2", "the network has two units")
    run_echo(browser, net)
    assert text(browser, "now").startswith(f"{name} starts the echo and asks <b>below"), text(browser, "now")
    assert browser.value(FAULTS) == [], browser.value(FAULTS)


def test_units_of_a_large_ring_do_not_overlap_and_an_overlong_wave_is_reported(browser):
    covered = """[...document.querySelectorAll('circle.unit')].map(each => ['cx', 'cy', 'r'].map(name => Number(each.getAttribute(name))))
      .filter(([x, y, r], at, all) => at > 0 && Math.hypot(x - all[at - 1][0], y - all[at - 1][1]) < 2 * r).length"""
    with Waves("--family", "ring", "--units", "100", "--balancer", "none") as net:
        screen(browser, 390)
        run_echo(browser, net)
        assert browser.value(covered) == 0
        click(browser, "finn")
        browser.until("document.getElementById('now').textContent.includes('too many')", "the page shows the reason")
        assert browser.value("document.getElementById('which').value") == "", "Next would go through the echo"


def test_the_picture_and_its_controls_are_visible_without_scrolling(net, browser):
    hidden = """%s.filter(id => {
      const box = document.getElementById(id).getBoundingClientRect();
      const covers = y => document.getElementById(id).contains(document.elementFromPoint(box.left + box.width / 2, y));
      return !covers(box.top + 2) || !covers(box.bottom - 2);
    })"""
    controls = ["echo", "back", "play", "next"]
    for width, height, visible in [
        (1366, 768, [*controls, "net", "now", "kill"]),
        (1280, 600, [*controls, "net", "now"]),
        (1024, 700, [*controls, "net", "now"]),
        (390, 740, [*controls, "net"]),
        (360, 560, controls),
    ]:
        screen(browser, width, height=height)
        run_echo(browser, net)
        for _ in range(3):
            assert browser.value(hidden % visible) == [], (width, height, browser.value(hidden % visible))
            click(browser, "next")
        browser.picture(f"window-{width}x{height}.png")


def test_nothing_overlaps_or_is_cut_off(net, browser):
    for width in [390, 1280, 1920]:
        for light in ["light", "dark"]:
            screen(browser, width, light)
            run_echo(browser, net)
            for moment, buttons in [("step", ["next"] * 5), ("live", ["live"])]:
                for button in buttons:
                    click(browser, button)
                browser.picture(f"{moment}-{width}-{light}.png")
                assert browser.value(FAULTS) == [], (width, light, moment, browser.value(FAULTS))
