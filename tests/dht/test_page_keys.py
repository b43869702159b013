"""Tests the key statistics on dht's status page, both in Chromium and as JSON."""

import json
import urllib.request

from support.browser import Browser
from support.resp import Wire
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.server import Server

MARKUP = "<img src=x onerror=alert(1)>"


def fill(wire):
    wire.ask("SADD", MARKUP, *range(1000, 9000))
    wire.ask("ZADD", b"scores\xff", *(word for number in range(200) for word in (number, f"member:{number}")))
    wire.ask("XADD", "events", "*", "name", "value")
    wire.ask("SELECT", 3)
    wire.ask("MSET", *(word for number in range(5000) for word in (f"key:{number}", "value")))


def rows(table):
    return f"[...document.querySelectorAll('#{table} tbody tr')].map(row => [...row.cells].map(c => c.textContent))"


def test_the_page_lists_types_and_the_largest_and_most_used_keys(server):
    with Wire(server.resp) as wire, Browser() as browser:
        fill(wire)
        browser.ask("Emulation.setDeviceMetricsOverride", width=1280, height=900, deviceScaleFactor=1, mobile=False)
        browser.ask("Page.navigate", url=f"http://{server.keys['metrics']}/")

        def lists_the_used_key():
            for _ in range(20):
                wire.ask("GET", "key:7")
            return [row[:2] for row in browser.value(rows("hottest")) or []] == [["key:7", "3"]]

        until(lists_the_used_key, "the used key is listed")
        counts = {name: keys for name, keys, _ in browser.value(rows("types"))}
        assert counts == {"string": "5,000", "hash": "0", "list": "0", "set": "1", "zset": "1", "stream": "1"}, counts
        largest = [row[:4] for row in browser.value(rows("largest"))]
        assert largest[:2] == [[MARKUP, "0", "set", "8,000"], ["scores\\xff", "0", "zset", "200"]], largest
        assert len(largest) == 10 and browser.wrong == [], browser.wrong
        browser.picture("keys.png")


def test_a_server_with_a_password_hides_the_names(tmp_path):
    users = tmp_path / "users"
    users.touch(0o600)
    users.write_text("friend:correct-horse\n")
    with Server("--auth-file", str(users)) as server, Wire(server.resp) as wire:
        wire.ask("AUTH", "friend", "correct-horse")
        fill(wire)

        def report():
            wire.ask("GET", "key:7")
            with urllib.request.urlopen(f"http://{server.keys['metrics']}/keys", timeout=WAIT_SECONDS_MAX) as response:
                return json.load(response)

        until(report, "the first survey ends")
        found = report()
        assert [key["name"] for key in found["largest"]] == [None] * 10, found
        assert all(key["name"] is None for key in found["hottest"]), found
