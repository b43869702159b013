"""Tests the page of faas in Chromium."""

import json
import os
import tempfile
import time
from contextlib import ExitStack

import pytest
from ringwise import Client
from support.browser import Browser, check_layout, click, shows
from support.timeouts import WAIT_SECONDS_MAX

from faas.calls import Call, submit
from faas.page import is_red
from faas.pickling import by_value
from faas.server import Faas
from faas.stores import Stores

GROUP = "prices & <b>more</b>"


@by_value
def parse_price(text):
    return float(text)


@by_value
def train(gate):
    print("<b>epoch 1</b>")
    while os.path.exists(gate):
        time.sleep(0.01)
    print("epoch 2")
    time.sleep(600)


@by_value
def draw(gate):
    print("\x1b[1;31mred\x1b[0m \x1b[38;2;1;200;3m<img src=x onerror=alert(1)>\x1b[m plain")
    print("\x1b]8;;javascript:alert(1)\x1b\\link\x1b]8;;\x1b\\ \x1b[38;5;208m&amp;\x1b[0m \x1b[43m warning \x1b[0m")
    # These are two nested bars of tqdm. The output pauses in the middle of an escape sequence.
    print("\repochs:  0%|    |\n\rbatches: 50%|██  | slow\x1b[", end="", flush=True)
    while os.path.exists(gate):
        time.sleep(0.01)
    print("A\repochs: 75%|███ |\n\r\x1b[Kbatches: 100%|████|", end="", flush=True)
    time.sleep(600)


def choose(browser, name, value):
    menu = f"document.getElementById('{name}')"
    browser.until(f"{menu}.value = {json.dumps(value)}, {menu}.selectedIndex >= 0", f"{value} is offered")
    browser.value(f"{menu}.dispatchEvent(new Event('change'))")


def lists(browser, *names):
    shown = "[...document.querySelectorAll('#list a')].map((link) => link.text).sort().join()"
    browser.until(f"{shown} === {json.dumps(','.join(names))}", f"the list has {names}")


def close(browser):
    click(browser, "#close")
    browser.until("!location.hash.includes('task=')", "the dialog is closed")


def check_failures(browser, total):
    click(browser, "#failures.bad")
    lists(browser, "parse_price", "sum")
    assert is_red(browser, "#failed") and is_red(browser, "#list td:nth-child(2)")
    click(browser, f'#list a[href*="{total.task_id}"]')
    shows(browser, "#facts", "Caused by")
    shows(browser, "#facts", "Inputs")
    shows(browser, "#traceback", "ValueError")
    check_layout(browser, "failure", "faas")
    click(browser, "#facts a")
    shows(browser, "#details-title", "parse_price")
    close(browser)
    choose(browser, "group", GROUP)
    lists(browser, "parse_price")
    click(browser, "#clear")


def check_running_task(browser, gate):
    choose(browser, "function", "train")
    lists(browser, "train")
    click(browser, "#list td:nth-child(2)")
    shows(browser, "#output", "<b>epoch 1</b>")
    gate.close()
    shows(browser, "#output", "<b>epoch 1</b>\nepoch 2")
    check_layout(browser, "output", "faas")
    click(browser, "#cancel")
    shows(browser, "#facts", "cancelled")
    close(browser)


def test_the_page_finds_and_explains_tasks(stores):
    service = Faas("--workers", "2", "--label", "ssd", mode="local", store=stores.new())
    with service as faas, Browser() as browser, tempfile.NamedTemporaryFile() as gate, ExitStack() as stack:
        client = stack.enter_context(Client(faas.base))
        stack.callback(client.cancel_all)
        client.map(parse_price, ["1.5", "n/a", "3"], name=GROUP)
        total = client.submit(sum, client.group(GROUP).futures)
        assert isinstance(total.exception(WAIT_SECONDS_MAX), ValueError)
        client.function(train, timeout=600).submit(gate.name)
        stuck = client.function(abs, queue="gpu", env={"KEY": "secret"}, concurrency=2).submit(1)
        client.flush()

        browser.ask("Page.navigate", url=f"{faas.base}/ui/")
        shows(browser, "#list", "could not convert")
        shows(browser, "#groups", f"{GROUP}\t3\t1\t2")
        shows(browser, "#functions", "abs\tgpu\tKEY\t2")
        shows(browser, "#workers", "ssd")
        check_layout(browser, "tasks", "faas")
        check_running_task(browser, gate)
        check_failures(browser, total)
        assert browser.value("document.getElementById('failed').innerText") == "2", "a cancellation is not a failure"
        browser.value(f"document.getElementById('lookup-id').value = '{stuck.task_id}'; lookup.requestSubmit()")
        shows(browser, "#facts .warn", "gpu")
        browser.value("location.hash = ''")
        shows(browser, "#list", stuck.task_id[:8])
        browser.value(f"document.getElementById('lookup-id').value = '{stuck.task_id[:8]}'; lookup.requestSubmit()")
        assert stuck.task_id in browser.value("location.hash")
        assert not browser.wrong, browser.wrong


def check_terminal_output(browser, gate):
    shows(browser, "#output", "slow")
    gate.close()
    shows(browser, "#output", "100%")
    assert browser.value("document.getElementById('output').textContent").split("\n") == [
        "red <img src=x onerror=alert(1)> plain",
        "link &amp;  warning ",
        "epochs: 75%|███ |",
        "batches: 100%|████|",
    ]
    assert is_red(browser, "#output span span") and not is_red(browser, "#output span span:last-child")
    assert browser.value("document.querySelectorAll('#output :not(span)').length") == 0


@pytest.mark.parametrize("kind", ["memory", "redis"])
def test_the_page_follows_running_and_delayed_tasks(kind):
    with ExitStack() as stack:
        store = stack.enter_context(Stores(kind)).new()
        faas = stack.enter_context(Faas("--workers", "2", mode="local", store=store))
        browser, gate = stack.enter_context(Browser()), stack.enter_context(tempfile.NamedTemporaryFile())
        client = stack.enter_context(Client(faas.base))
        stack.callback(client.cancel_all)
        running = client.function(draw, timeout=600).submit(gate.name)
        client.flush()
        delayed = Call(faas.register(abs, "later"), -1, delay_s=3 * 86400)
        earliest = time.time() + 3 * 86400
        submit(faas, delayed)
        starts_at = faas.get(f"/status/{delayed.id}").json()["starts_at"]
        assert earliest - 1 < starts_at < time.time() + 3 * 86400 + 1

        browser.ask("Page.navigate", url=f"{faas.base}/ui/#task={running.task_id}")
        check_terminal_output(browser, gate)
        shows(browser, "#facts", "Worker")
        (worker,) = (each for each in faas.get("/workers").json()["workers"] if each["tasks"])
        shows(browser, "#facts", f"{worker['worker_id'][:8]} (PID {worker['pid']})")
        browser.until("/Running for\\s+[1-9]/.test(facts.innerText)", "the elapsed time grows")
        check_layout(browser, f"running-{kind}", "faas")
        close(browser)

        start = browser.value(f"new Date({starts_at} * 1000).toLocaleString()")
        shows(browser, "#list", f"starts at {start}")
        shows(browser, "#list", f" on worker {worker['worker_id'][:8]}")
        check_layout(browser, f"list-{kind}", "faas")
        click(browser, f'#list a[href*="{delayed.id}"]')
        shows(browser, "#facts", start)
        close(browser)

        faas.delete(f"/task/{running.task_id}")
        shows(browser, "#workers", "1\t0\t1\tlocal")
        assert sum(each["failed"] for each in faas.get("/workers").json()["workers"]) == 1
        assert browser.value("document.querySelectorAll('main .bad:not([hidden])').length") == 0
        assert not browser.wrong, browser.wrong
