"""Tasks that depend on the identity of the project's objects."""

import functools
import logging
import threading

from django.conf import settings
from django.core.cache import cache
from django.db import transaction
from django.utils.module_loading import import_string

from shop.kinds import EVENTS, GATEWAYS, MISSING, Card, Declined, Money, State, rate
from shop.models import Order

log = logging.getLogger(__name__)
count = 0


def locked(function):
    lock = threading.Lock()

    @functools.wraps(function)
    def call(*args):
        with lock:
            return function(*args)

    return call


def place(cents):
    log.info("placing %d", cents)
    return Order.objects.create(cents=cents)


def find(cents):
    return Order.objects.get(cents=cents)


def has(name, value):
    return Order.objects.first().facts()[name] == value


def identities(order):
    state, total, coupon, gateway = order.facts().values()
    return state is State.PAID, isinstance(total, Money), coupon is MISSING, gateway is Card.shared()


def catches():
    try:
        Order.objects.first().charge()
    except Declined:
        log.exception("declined")


@transaction.atomic
def rolls_back():
    place(999).charge()


@locked
def increments():
    global count
    count += 1
    return count


def module_state():
    return count, EVENTS, rate.cache_info().hits


def registry():
    from shop import kinds

    return import_string("shop.kinds.Card") is GATEWAYS["Card"] is kinds.Card, sorted(GATEWAYS)


def caches():
    cache.add("visits", 0)
    return cache.incr("visits"), settings.TIME_ZONE


def paid(lines, attachment=b""):
    return sum(has("state", state) for state in {line.state for line in lines}), len(attachment)


def calls(function):
    return function()
