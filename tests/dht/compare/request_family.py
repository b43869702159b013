"""Describes a family of commands for test_redis.py: how to generate its requests, and which replies may differ."""

import dataclasses
from collections.abc import Callable


@dataclasses.dataclass
class Family:
    # For each command, a function that takes a `Maker` of all_requests.py and returns the arguments after the name.
    commands: dict[str, Callable]
    # Takes a `Maker` and a key that does not exist. Returns the requests, as lists of words, that create a typical value.
    create: Callable | None = None
    # `type_name` is the reply of TYPE for a value of this family. `read` takes a key and a connection to the reference
    # server, and returns the requests that read the key's whole value. Each request is a list that holds a command's
    # name and its arguments.
    type_name: bytes | None = None
    read: Callable | None = None
    # The next four fields are added to the tables of the same names in all_requests.py:
    # - `preceded_by` maps a command to a request that is sent before it.
    # - `forms` restricts the comparison of a command to reference servers that have the command given as the value.
    # - `alone` lists commands that are never sent in a pipeline or a transaction.
    # - `never_spoilt` lists commands whose requests are never corrupted at random.
    preceded_by: dict[str, list] = dataclasses.field(default_factory=dict)
    forms: dict[str, str] = dataclasses.field(default_factory=dict)
    alone: list[str] = dataclasses.field(default_factory=list)
    never_spoilt: list[str] = dataclasses.field(default_factory=list)
    # These entries are added to `TABLE` in allowed.py. Each has three parts: the names of the commands, a function
    # that decides whether a difference between two replies is acceptable, and the reason for the difference.
    allowed: list[tuple[list[str], Callable, str]] = dataclasses.field(default_factory=list)
    # Takes a request and the version of the reference server. Returns false if dht's reply to the request must not be
    # compared with the reply of that version.
    is_comparable: Callable = lambda request, version: True
