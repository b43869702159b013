"""Chromium: the table's page in light and dark and on a phone. Values move while somebody asks the table, nothing is
wrong on the console, keys do what they say, and nobody is counted any more when the page is gone.
"""

import itertools
import socket
import time
import urllib.request

from dht.background import repeating
from support.browser import Browser
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until


def busy(client, number):
    """Asks the table."""
    keys = [f"key:{(number * 16 + index) % 5000}" for index in range(16)]
    client.sendall("".join(f"SET {key} {'v' * 40}\r\nGET {key}\r\n" for key in keys).encode())
    wanted = 16 * len(b"+OK\r\n$40\r\n" + b"v" * 40 + b"\r\n")
    while wanted > 0:
        received = client.recv(65536)
        assert received
        wanted -= len(received)
    time.sleep(0.002)


def test_the_page_lives(server):
    with Browser() as browser, socket.create_connection(server.resp, WAIT_SECONDS_MAX) as client:
        numbers = itertools.count()
        with repeating(lambda: busy(client, next(numbers))):
            page = f"http://{server.keys['metrics']}/"
            size = {"width": 1280, "height": 1100, "deviceScaleFactor": 1, "mobile": False}
            browser.ask("Emulation.setDeviceMetricsOverride", **size)
            light = [{"name": "prefers-color-scheme", "value": "light"}]
            browser.ask("Emulation.setEmulatedMedia", features=light)
            browser.ask("Page.navigate", url=page)
            browser.until("document.querySelectorAll('#commands tbody tr').length >= 2", "commands are shown")
            seen = set()
            rate = "document.getElementById('rate-more').textContent"
            until(lambda: seen.add(browser.value(rate)) or len(seen) >= 4, lambda: f"values to move: {seen}")
            owned = "[...document.querySelectorAll('#slots .figure')].map(e => e.textContent.replace(',', ''))"
            assert sum(map(int, browser.value(owned))) == 16384
            assert browser.value("document.getElementById('arrangement').textContent").startswith("Gathered: core 0")
            browser.picture("light.png")
            dark = [{"name": "prefers-color-scheme", "value": "dark"}]
            browser.ask("Emulation.setEmulatedMedia", features=dark)
            ground = "getComputedStyle(document.body).backgroundColor"
            assert browser.value(ground) == "rgb(16, 20, 27)", browser.value(ground)
            browser.picture("dark.png")
            browser.key("t")
            assert browser.value(ground) == "rgb(246, 247, 249)", "t turns the light on"
            browser.key("p")
            assert browser.value("document.querySelector('[data-kit=state]').textContent") == "paused"
            browser.key("p")
            browser.until("document.querySelector('[data-kit=state]').textContent === 'live'", "p goes on")
            phone = {"width": 390, "height": 844, "deviceScaleFactor": 2, "mobile": True}
            browser.ask("Emulation.setDeviceMetricsOverride", **phone)
            browser.until("innerWidth === 390", "it is as narrow as a phone")
            assert browser.value("document.documentElement.scrollWidth") <= 390, "the page does not scroll sideways"
            browser.picture("phone.png")
            assert browser.wrong == [], browser.wrong
        until(lambda: listeners(page) == 1, "the page to be the only listener")
        browser.ask("Page.navigate", url="about:blank")
        until(lambda: listeners(page) == 0, "the listener to go with its page")


def listeners(page):
    with urllib.request.urlopen(f"{page}metrics", timeout=WAIT_SECONDS_MAX) as answer:
        lines = answer.read().decode().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("web_listeners{"))
