"""Definitions whose identity matters. All of them could be pickled by value."""

import dataclasses
import enum
import functools
import typing

MISSING = object()
GATEWAYS = {}
EVENTS = []


class State(enum.Enum):
    OPEN = 0
    PAID = 1


class Declined(Exception):
    pass


class Line(typing.NamedTuple):
    name: str
    state: State


@dataclasses.dataclass(frozen=True)
class Money:
    cents: int

    def doubled(self):
        return Money(2 * self.cents)

    @classmethod
    def zero(cls):
        return cls(0)

    @staticmethod
    def accepts(value):
        return isinstance(value, Money)


class Gateway:
    instance = None

    def __init_subclass__(cls):
        GATEWAYS[cls.__name__] = cls

    @classmethod
    def shared(cls):
        cls.instance = cls.instance or cls()
        return cls.instance

    def __call__(self):
        return type(self) in GATEWAYS.values()


class Card(Gateway):
    pass


@functools.lru_cache
def rate(country):
    EVENTS.append(country)
    return len(country)


def recorder(name):
    return lambda: EVENTS.append(name) or EVENTS
