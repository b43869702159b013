"""Runs a headless Chromium and controls it through the DevTools protocol.

`with Browser() as browser:` opens one page. The page's exceptions and log entries are collected in
`browser.wrong`. If RINGWISE_SCREENSHOTS names a directory, the tests save their screenshots there.
"""

import base64
import itertools
import json
import os
import pathlib
import re
import tempfile
import urllib.request

from websockets.sync.client import connect

from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until


class NavigatedError(AssertionError):
    """The page was replaced before it could run a script."""


class Browser:
    """A headless Chromium with one page. `options` are added to its command line."""

    def __init__(self, *options):
        self.options = options

    def __enter__(self):
        # Chromium's child processes may still be writing to the directory when it is removed, so ignore errors.
        self.folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        command = [
            "chromium",
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--remote-debugging-port=0",
            f"--user-data-dir={self.folder.name}",
            *self.options,
            "about:blank",
        ]
        try:
            self.process = Process(command)
        except FileNotFoundError:
            raise AssertionError("chromium is missing here; apt-get install chromium") from None
        address = until(self.page_address, "Chromium to open its page")
        self.wire = connect(address, max_size=None, open_timeout=WAIT_SECONDS_MAX).__enter__()
        self.numbers = itertools.count(1)
        self.wrong = []
        for domain in ["Page", "Runtime", "Log", "Network"]:
            self.ask(f"{domain}.enable")
        return self

    def __exit__(self, kind, value, trace):
        self.wire.close()
        self.process.terminate()
        self.process.wait(timeout=WAIT_SECONDS_MAX)
        self.folder.cleanup()

    def page_address(self):
        """Returns the WebSocket address of the page, or None while Chromium is starting."""
        if not (listening := re.search(r"DevTools listening on ws://(.+?)/", self.process.logged())):
            return None
        with urllib.request.urlopen(f"http://{listening[1]}/json/list", timeout=WAIT_SECONDS_MAX) as found:
            return next((each["webSocketDebuggerUrl"] for each in json.load(found) if each["type"] == "page"), None)

    def ask(self, method, **parameters):
        number = next(self.numbers)
        self.wire.send(json.dumps({"id": number, "method": method, "params": parameters}))
        while True:
            message = json.loads(self.wire.recv(timeout=WAIT_SECONDS_MAX))
            if message.get("id") == number:
                if message.get("error", {}).get("message") == "Inspected target navigated or closed":
                    raise NavigatedError(method)
                assert "error" not in message, f"{method}: {message}"
                return message["result"]
            if message.get("method") in ("Runtime.exceptionThrown", "Log.entryAdded"):
                self.wrong.append(message["params"])

    def value(self, script):
        found = self.ask("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        return found["result"].get("value")

    def until(self, script, what):
        until(
            lambda: self.value(script),
            lambda: f"{what}: {self.value('document.body.innerText')}",
            ignoring=(NavigatedError,),
        )

    def key(self, key):
        for kind in ["keyDown", "keyUp"]:
            self.ask("Input.dispatchKeyEvent", type=kind, key=key, text=key if kind == "keyDown" else "")

    def picture(self, name):
        if folder := os.environ.get("RINGWISE_SCREENSHOTS"):
            data = self.ask("Page.captureScreenshot", format="png", captureBeyondViewport=True)["data"]
            pathlib.Path(folder, name).write_bytes(base64.b64decode(data))


def shows(browser, selector, text):
    browser.until(f"document.querySelector('{selector}')?.innerText.includes({json.dumps(text)})", text)


def click(browser, selector):
    element = f"document.querySelector('{selector}:not(:disabled)')"
    browser.until(f"{element}?.checkVisibility() && ({element}.click(), true)", f"{selector} can be clicked")


def check_layout(browser, name, program="balancer"):
    for width in [375, 1280]:
        browser.ask("Emulation.setDeviceMetricsOverride", width=width, height=700, deviceScaleFactor=1, mobile=False)
        assert browser.value("document.documentElement.scrollWidth") <= width, f"{name} is wider than {width} pixels"
        browser.picture(f"{program}-{name}-{width}.png")
