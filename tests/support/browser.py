"""Runs a headless Chromium and controls it through the DevTools protocol.

`with Browser() as browser:` opens one page. The page's exceptions and log entries are collected in
`browser.wrong`.
"""

import base64
import itertools
import json
import pathlib
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from websockets.sync.client import connect

WAIT_SECONDS_MAX = 60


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
            self.process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        except FileNotFoundError:
            raise AssertionError("chromium is missing here; apt-get install chromium") from None
        line = next(line for line in self.process.stderr if line.startswith("DevTools listening on "))
        threading.Thread(target=self.process.stderr.read, daemon=True).start()
        port = line.split(":")[2].split("/")[0]
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/json/list", timeout=WAIT_SECONDS_MAX) as found:
            page = next(each for each in json.load(found) if each["type"] == "page")
        address = page["webSocketDebuggerUrl"]
        self.wire = connect(address, max_size=None, open_timeout=WAIT_SECONDS_MAX).__enter__()
        self.numbers = itertools.count(1)
        self.wrong = []
        for domain in ["Page", "Runtime", "Log", "Network"]:
            self.ask(f"{domain}.enable")
        return self

    def __exit__(self, kind, value, trace):
        self.process.terminate()
        self.process.wait(timeout=WAIT_SECONDS_MAX)
        self.folder.cleanup()

    def ask(self, method, **parameters):
        number = next(self.numbers)
        self.wire.send(json.dumps({"id": number, "method": method, "params": parameters}))
        while True:
            message = json.loads(self.wire.recv(timeout=WAIT_SECONDS_MAX))
            if message.get("id") == number:
                assert "error" not in message, f"{method}: {message}"
                return message["result"]
            if message.get("method") in ("Runtime.exceptionThrown", "Log.entryAdded"):
                self.wrong.append(message["params"])

    def value(self, script):
        found = self.ask("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        return found["result"].get("value")

    def until(self, script, what):
        end = time.monotonic() + WAIT_SECONDS_MAX
        while not self.value(script):
            assert time.monotonic() < end, f"{what}: {self.value('document.body.innerText')}"
            time.sleep(0.1)

    def key(self, key):
        for kind in ["keyDown", "keyUp"]:
            self.ask("Input.dispatchKeyEvent", type=kind, key=key, text=key if kind == "keyDown" else "")

    def picture(self, name):
        data = self.ask("Page.captureScreenshot", format="png", captureBeyondViewport=True)["data"]
        if len(sys.argv) > 2:
            pathlib.Path(sys.argv[2], name).write_bytes(base64.b64decode(data))
