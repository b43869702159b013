"""The application of test_app_names_and_delays.py and test_app_failures.py."""

import os
import time

from ringwise import App

NAMES = ["send mail", "billing/run: März, 請求 🧾", 'a "b" \\ {c}+%20', "<img src=x onerror=alert(1)>", "two\nlines\0"]
app = App("my shop", outage_timeout=60, show_arguments=True)


def divide(dividend, divisor=1, **_):
    return dividend / divisor


named = {name: app.task(divide, name=name) for name in NAMES}


@app.task(timeout=0.05)
def hang(*_):
    time.sleep(600)


@app.task
def crash(*_):
    os._exit(3)
