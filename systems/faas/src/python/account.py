"""Gives a slot's user a name, because libraries that call `getpass.getuser` or `pwd.getpwuid` fail without one."""

from __future__ import annotations

import os
import pwd
from functools import wraps
from typing import Any, Callable

NAME = "faas-slot"  # The name of a user who is not in the system's database.


def own_name() -> str:
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return NAME


def introduce(name: str, home: str) -> None:
    """Sets the variables with the user's name, and makes `pwd` find a user whom the system does not know."""
    os.environ.update(USER=name, LOGNAME=name)
    if name == NAME:
        entry = pwd.struct_passwd((NAME, "x", os.getuid(), os.getgid(), "", home, "/bin/sh"))
        pwd.getpwuid = with_entry(pwd.getpwuid, entry.pw_uid, entry)
        pwd.getpwnam = with_entry(pwd.getpwnam, NAME, entry)


def with_entry(look_up: Callable[[Any], Any], own: Any, entry: Any) -> Callable[[Any], Any]:
    return wraps(look_up)(lambda key: entry if key == own else look_up(key))
