"""Runs the tasks of `shop`, and prints the output and outcome of each. The arguments are `pool|faas URL DIRECTORY`."""

import asyncio
import concurrent.futures
import functools
import http.server
import inspect
import multiprocessing
import os
import sys
import threading

import django
from shop import kinds, stock
from shop.kinds import MISSING, Card, Declined, Line, Money, State
from shop.stock import Item
from shop.stock import Session as Database


def configure(url, data):
    os.environ.update(DJANGO_SETTINGS_MODULE="shop.settings", SHOP_URL=url, SHOP_DATA=data)
    django.setup()


def set_up(url, data):
    configure(url, data)
    from shop.models import Order

    with django.db.connection.schema_editor() as editor:
        editor.create_model(Order)
    stock.Base.metadata.create_all(stock.engine)


def in_script(order):
    return order.facts()["state"] is State.PAID, order.facts()["coupon"] is MISSING


def has_default(order, coupon=MISSING):
    return order.facts()["coupon"] is coupon


def counts_items():
    with Database() as session:
        return session.query(Item).count()


class Tip(Money):
    pass


def cases():
    from shop import first_use, tasks
    from shop.models import Order

    order = Order(7, 70)
    return {
        "model as result": (tasks.place, 250),
        "model as argument": (tasks.identities, order),
        "method of a model": (order.save,),
        "missing row": (tasks.find, 1),
        "constraint": (tasks.place, 250),
        "transaction": (tasks.rolls_back,),
        "after the rollback": (tasks.find, 999),
        "enum": (tasks.has, "state", State.PAID),
        "dataclass": (tasks.has, "total", Money(250)),
        "caught exception": (tasks.catches,),
        "raised exception": (order.charge,),
        "registry": (tasks.registry,),
        "cache": (tasks.caches,),
        "cache again": (tasks.caches,),
        "decorated": (tasks.increments,),
        "function as argument": (tasks.calls, tasks.increments),
        "lru_cache": (kinds.rate, "no"),
        "lru_cache again": (functools.partial(kinds.rate, "no"),),
        "method": (Money(2).doubled,),
        "class method": (Money.zero,),
        "static method": (Money.accepts, Money(1)),
        "class": (Line, "nails", State.PAID),
        "callable object": (Card(),),
        "partial": (functools.partial(tasks.has, "state", State.PAID),),
        "many arguments": (tasks.paid, [Line(str(number), State.PAID) for number in range(1000)]),
        "large argument": (tasks.paid, [Line("", State.PAID)], bytes(2 << 20)),
        "large function": (functools.partial(tasks.paid, [Line("", State.PAID)], bytes(2 << 20)),),
        "mapped object": (stock.add, Item(name="nails", state=State.PAID)),
        "query": (stock.only, State.PAID),
        "empty query": (stock.only, State.OPEN),
        "duplicate key": (stock.add, Item(name="nails", state=State.OPEN)),
        "script": (in_script, order),
        "script with a default": (has_default, order),
        "script with a session": (counts_items,),
        "script as argument": (tasks.calls, counts_items),
        "subclass in the script": (Money.accepts, Tip(1)),
        "lambda": (lambda: tasks.has("state", State.PAID) and tasks.has("coupon", MISSING),),
        "lambda of the project": (kinds.recorder("called"),),
        "lambda as argument": (tasks.calls, kinds.recorder("passed")),
        "signals and module state": (tasks.module_state,),
        **{f"{each.__name__} {number}": (each,) for number in range(3) for each in first_use.TASKS},
    }


event_loop = functools.cache(asyncio.new_event_loop)


def run_in_pool(name):
    """Runs the cases that a process pool does not accept, which are lambdas and coroutine functions."""
    function, *args = cases()[name]
    result = function(*args)
    return event_loop().run_until_complete(result) if inspect.iscoroutine(result) else result


class Pages(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # Connections stay open between tasks.

    def do_GET(self):
        self.send_response(204)
        self.end_headers()


def main(kind, url, data):
    pages = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Pages)
    threading.Thread(target=pages.serve_forever, daemon=True).start()
    arguments = f"http://127.0.0.1:{pages.server_port}", data
    configure(*arguments)
    options = {"initializer": set_up, "initargs": arguments}
    if kind == "pool":
        executor = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), **options)
    else:
        from ringwise import Client

        executor = Client(url, **options)
    with executor:
        for name, call in cases().items():
            if kind == "pool" and ("lambda" in name or inspect.iscoroutinefunction(call[0])):
                call = run_in_pool, name
            future = executor.submit(*call)
            outcome = future.exception() or future.result()
            print(getattr(future, "output", ""), end="")
            is_ours = isinstance(outcome, (Declined, Item, Line, Money))
            print(f"{name} {'raised' if future.exception() else 'returned'} {outcome!r} {is_ours}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
