"""File system restrictions on functions, in addition to running them as a separate user."""

from __future__ import annotations

import ctypes
import os
import stat
import sys
from collections.abc import Iterable
from typing import Any

CLONE_NEWNS = 0x20000
MS_RDONLY, MS_REMOUNT, MS_BIND, MS_REC, MS_PRIVATE = 1, 0x20, 0x1000, 0x4000, 0x40000

# Landlock's system calls have these numbers on every architecture.
LANDLOCK_CREATE_RULESET, LANDLOCK_ADD_RULE, LANDLOCK_RESTRICT_SELF = 444, 445, 446
LANDLOCK_VERSION, LANDLOCK_PATH_BENEATH = 1, 1
EXECUTE, READ_FILE, READ_DIR, MAKE_BLOCK, MOVE = 1 << 0, 1 << 2, 1 << 3, 1 << 11, 1 << 13

# The first Landlock version that can allow files to be moved or linked between directories. With an earlier version,
# any ruleset forbids this.
CAN_MOVE = 2

SYSTEM = "/bin /lib /lib32 /lib64 /libx32 /nix/store /opt /proc /run/systemd/resolve /sbin /usr"
SYSTEM += " /sys/devices/system /sys/fs/cgroup"  # Where libraries read the number of CPUs.
DEVICES = "/dev/full /dev/null /dev/random /dev/shm /dev/urandom /dev/zero"

libc = ctypes.CDLL(None, use_errno=True)


def call(name: str, *args: Any) -> int:
    given = [ctypes.c_ulong(arg) if isinstance(arg, int) else arg for arg in args]
    result = int(getattr(libc, name)(*given))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{name}: {os.strerror(code)}")
    return result


def hide(places: Iterable[str], kept: str) -> None:
    """Makes `places` appear empty. The directory `kept` stays accessible, even if it is in one of them."""
    kept = os.path.realpath(kept)
    call("unshare", CLONE_NEWNS)
    call("mount", None, b"/", None, MS_REC | MS_PRIVATE, None)
    for place in places:
        if kept.startswith(os.path.realpath(place) + "/"):
            hide_around(place, kept)
        elif os.path.isdir(place):
            call("mount", b"none", os.fsencode(place), b"tmpfs", MS_RDONLY, b"size=4k,mode=0555")
        elif os.path.exists(place):
            call("mount", b"/dev/null", os.fsencode(place), None, MS_BIND, None)


def hide_around(place: str, kept: str) -> None:
    original = os.open(kept, os.O_PATH)
    mask = os.umask(0o022)
    try:
        call("mount", b"none", os.fsencode(place), b"tmpfs", 0, b"size=4k,mode=0111")
        os.makedirs(kept)
        call("mount", f"/proc/self/fd/{original}".encode(), os.fsencode(kept), None, MS_BIND | MS_REC, None)
        call("mount", None, os.fsencode(place), None, MS_REMOUNT | MS_BIND | MS_RDONLY, None)
        os.chdir(kept)  # The former working directory may be below the cover.
    finally:
        os.umask(mask)
        os.close(original)


def isolate(is_needed: bool) -> None:
    """Prevents this process from inspecting processes outside its sandbox.

    Any Landlock ruleset has this effect, so this function applies a harmless ruleset that only forbids creating block
    devices. In Landlock versions before `CAN_MOVE`, every ruleset also forbids moving files between directories. With
    those versions, the ruleset is applied only if `is_needed` is true.
    """
    if is_needed or landlock_version() >= CAN_MOVE:
        restrict(MAKE_BLOCK, [])


def confine(places: Iterable[str]) -> None:
    restrict(EXECUTE | READ_FILE | READ_DIR, places)


def restrict(rights: int, places: Iterable[str]) -> None:
    """Revokes these file access rights everywhere except under `places`."""
    moving = MOVE if landlock_version() >= CAN_MOVE else 0
    rules = call("syscall", LANDLOCK_CREATE_RULESET, ctypes.byref(ctypes.c_uint64(rights | moving)), 8, 0)
    try:
        if moving:
            add_rule(rules, moving, "/")
        for place in places:
            add_rule(rules, rights, place)
        call("syscall", LANDLOCK_RESTRICT_SELF, rules, 0)
    finally:
        os.close(rules)


def add_rule(rules: int, rights: int, place: str) -> None:
    try:
        end = os.open(place, os.O_PATH | os.O_CLOEXEC)
    except OSError:
        return  # A missing path needs no rule.
    try:
        if not stat.S_ISDIR(os.fstat(end).st_mode):
            rights &= ~READ_DIR
        rule = rights.to_bytes(8, sys.byteorder) + end.to_bytes(4, sys.byteorder)
        call("syscall", LANDLOCK_ADD_RULE, rules, LANDLOCK_PATH_BENEATH, rule, 0)
    finally:
        os.close(end)


def landlock_version() -> int:
    try:
        return call("syscall", LANDLOCK_CREATE_RULESET, None, 0, LANDLOCK_VERSION)
    except OSError:
        return 0


def readable(places: Iterable[str]) -> str | None:
    for place in places:
        try:
            if os.path.isdir(place):
                if os.listdir(place):
                    return place
            else:
                with open(place, "rb") as file:
                    if file.read(1):
                        return place
        except OSError:
            pass
    return None


def common_places() -> list[str]:
    python = [sys.prefix, sys.base_prefix, sys.exec_prefix, os.path.dirname(os.__file__)]
    python += [os.path.dirname(os.path.realpath(sys.executable))] + sys.path
    return [place for place in python if place] + SYSTEM.split() + DEVICES.split() + open_parts("/etc")


def open_parts(place: str) -> list[str]:
    """Returns the largest subtrees of `place` that are entirely world-readable."""
    mode = os.lstat(place).st_mode
    if stat.S_ISLNK(mode):
        return []  # Access is determined by the link's target.
    if not stat.S_ISDIR(mode):
        return [place] if mode & stat.S_IROTH else []
    if mode & 0o005 != 0o005:
        return []
    try:
        inner = [entry.path for entry in os.scandir(place) if not entry.is_symlink()]
    except OSError:
        return []
    parts = [open_parts(path) for path in inner]
    is_whole = all(found == [path] for found, path in zip(parts, inner))
    return [place] if is_whole else [path for found in parts for path in found]
