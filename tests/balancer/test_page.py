"""Tests the balancer's admin page and error pages in Chromium."""

import signal

from support.browser import Browser, check_layout, click, shows
from support.certificates import Authority
from support.processes import freeze
from support.programs import BALANCER
from support.waiting import until

from balancer.configuration import READERS, SHOP, application, configured, get, mirror, with_tokens
from balancer.server import Balancer

SITES = f"""
[app.shop]
host = ["shop.example", "www.shop.example"]
replicas = 2
replica-command = '''sh -c 'echo "<b>started</b>"; exec "$0" replica --port $PORT' '{BALANCER}' '''
[app.old]
host = "old.example"
redirect = "https://shop.example"
[app.blog]
host = "127.0.0.1"
maintenance = true
"""


def test_the_page_shows_and_operates_applications():
    authority = Authority()
    tls = [*authority.issue("server").server_options(), "--tls-port", "0"]
    with mirror() as replica, configured(SITES + replica, *tls) as balancer, Browser() as browser:
        for path in ["/home", "/home", "/missing"]:
            get(balancer, path, Host="shop.example")
        browser.ask("Page.navigate", url=f"http://{balancer.keys['admin']}/")
        shows(browser, "#applications-rows", "blog\tmaintenance")
        shows(browser, "#applications-rows", "old\tredirects")
        shows(browser, "#add-button", "Add this address")
        shows(browser, "#certificates-rows", "valid")
        click(browser, 'a[href="#app=shop"]')
        shows(browser, "#output", "v1 Server-1  <b>started</b>")
        shows(browser, "#statuses", "200\t2\t66.7 %")

        browser.value("window.confirm = () => true; document.getElementById('canary').value = 10")
        click(browser, "#deploy")
        shows(browser, "#versions", "v2\tcanary, 10 %")
        check_layout(browser, "overview")
        click(browser, "#promote")
        shows(browser, "#versions", "v2\tactive")
        click(browser, "#rollback")
        shows(browser, "#versions", "v1\tactive")
        until(lambda: not application(balancer, "shop")["operation"], "the rollback ends")

        click(browser, "#add-button")
        shows(browser, "#outcome", "There are 3 replicas.")
        click(browser, "#replicas button:first-child")
        shows(browser, "#restarts", "1")
        click(browser, "#replicas tr:last-child button:last-child")
        shows(browser, "#outcome", "was removed.")
        click(browser, "#reload")
        shows(browser, "#outcome", "reloaded")

        assert "maglev" not in browser.value("document.body.innerText")
        click(browser, "#balancing-tab")
        shows(browser, "body", "maglev")
        click(browser, "#explain button")
        shows(browser, "#explained", "Candidates in order: Server-")
        shows(browser, "#rings", "Rendezvous hashing (in use)")
        check_layout(browser, "balancing")
        assert not browser.wrong, browser.wrong

        browser.ask("Page.navigate", url=balancer.site)
        shows(browser, "body", "down for maintenance")
        assert browser.value("getComputedStyle(document.body).maxWidth") != "none", "the inline style is blocked"
        check_layout(browser, "maintenance")


def open_page(browser, balancer):
    browser.ask("Page.navigate", url=f"http://{balancer.keys['admin']}/")
    shows(browser, "#replicas", "Remove")


def press_mouse(browser, point, count):
    for kind in ["mousePressed", "mouseReleased"]:
        browser.ask("Input.dispatchMouseEvent", type=kind, button="left", clickCount=count, **point)


def add_replica(browser, name, outcome):
    browser.value(f"document.querySelector('#add input').value = '{name}'")
    click(browser, "#add-button")
    shows(browser, "#outcome", outcome)


def test_a_double_click_removes_one_replica_although_the_next_has_moved_up():
    with Balancer("--replicas", "4") as balancer, Browser("--window-size=1366,1000") as browser:
        balancer.settled(4)
        open_page(browser, balancer)
        remove = "document.querySelector('#replicas button:last-child')"
        point = browser.value(f"(({{ x, y }}) => ({{ x: x + 9, y: y + 9 }}))({remove}.getBoundingClientRect())")
        press_mouse(browser, point, 1)
        shows(browser, "#replicas tr", "Server-2")
        browser.until(f"{remove}.matches(':enabled')", "the buttons are enabled again")
        assert browser.value(f"document.elementFromPoint({point['x']}, {point['y']}) === {remove}")
        press_mouse(browser, point, 2)
        add_replica(browser, "A", "There are 4 replicas.")
        shows(browser, "#replicas tr:last-child", "A\t")

        # A double tap can arrive as two single clicks. The second one here comes as soon as the rows have moved.
        browser.value(f"new MutationObserver(() => {remove}.click()).observe(replicas, {{ childList: true }})")
        press_mouse(browser, point, 1)
        shows(browser, "#replicas tr", "Server-3")
        shows(browser, "#outcome", "Server-2 was removed.")
        assert balancer.names() == ["Server-3", "Server-4", "A"]


def test_errors_say_what_is_allowed_and_what_to_do():
    with Balancer("--replicas", "1") as balancer, Browser() as browser:
        open_page(browser, balancer)
        add_replica(browser, "Server-1", "Enter a name that is not in the list.")
        for name in ["my server", "-a", "x" * 64]:
            add_replica(browser, name, "A name has up to 63 characters")
            assert browser.value("document.querySelector('#add input').value") == name
        add_replica(browser, "9_a.B-" + "x" * 57, "There are 2 replicas.")

        # The page's reads now time out after a second.
        browser.value("{ const timeout = AbortSignal.timeout; AbortSignal.timeout = () => timeout(1000); }")
        freeze(balancer.process)
        try:
            click(browser, "#reload")
            shows(browser, "#outcome .bad", "Check whether it has made the change")
        finally:
            balancer.process.send_signal(signal.SIGCONT)


def test_the_page_works_with_a_read_only_token():
    with with_tokens(READERS + SHOP) as balancer, Browser() as browser:
        browser.ask("Network.enable")
        browser.ask("Network.setExtraHTTPHeaders", headers={"Authorization": "Bearer reader"})
        browser.ask("Page.navigate", url=f"http://{balancer.keys['admin']}/")
        shows(browser, "#versions", "***")
        shows(browser, "#output", "A read-only token cannot read the output.")


def test_a_thousand_applications_are_paged_and_filtered_with_problems_first():
    text = "".join(f'[app.s{n:03}]\nhost = "s{n}.example"\nredirect = "https://new.example"\n' for n in range(999))
    with configured(text + '[app.zoo]\nreplica-command = "false"\nreplicas = 1') as balancer, Browser() as browser:
        browser.ask("Page.navigate", url=f"http://{balancer.keys['admin']}/")
        shows(browser, "#applications-rows tr", "zoo\tdown")
        check_layout(browser, "thousand")
        click(browser, "#applications-next")
        shows(browser, "#applications-count", "20 of 1,000")
        browser.value("document.getElementById('applications-filter').focus()")
        browser.ask("Input.insertText", text="S777.ex")
        click(browser, "#applications-rows tr:only-child a")
        shows(browser, "#selected", "s777")
        assert not browser.wrong, browser.wrong
