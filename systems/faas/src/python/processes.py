"""Process helpers: dropping privileges, setting process names, and killing a process with its descendants."""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import signal
from typing import Any, Callable

from .restrictions import call

PR_SET_PDEATHSIG, PR_SET_KEEPCAPS, PR_SET_NAME, PR_SET_CHILD_SUBREAPER = 1, 8, 15, 36
PR_SET_NO_NEW_PRIVS, PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE = 38, 47, 2
CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x10000000, 0x20000000, 0x40000000
CAP_DAC_READ_SEARCH = 2
CAPABILITIES_VERSION = 0x20080522


def show_name(name: str) -> None:
    """Sets the process name, and the longer title that `ps` shows in place of the arguments."""
    call("prctl", PR_SET_NAME, ctypes.c_char_p(f"faas-{name}".replace(" ", "-").encode()[:15]), 0, 0, 0)
    with open("/proc/self/stat") as file:
        begin, end = file.read().rsplit(")", 1)[1].split()[45:47]
    length = int(end) - int(begin)
    if length > 0:
        title = f"ringwise-faas: {name}".encode()[: length - 1]
        ctypes.memmove(int(begin), title.ljust(length, b"\0"), length)


def become(user: int, keeps_search: bool) -> None:
    """Switches from root to `user`.

    With `keeps_search`, the process keeps the capability to read any file. That capability is needed if Python's files
    or a mounted directory are not world-readable.
    """
    if keeps_search:
        call("prctl", PR_SET_KEEPCAPS, 1, 0, 0, 0)
    os.setgroups([])
    os.setresgid(user, user, user)
    os.setresuid(user, user, user)
    if keeps_search:
        bit = 1 << CAP_DAC_READ_SEARCH
        set_capabilities(bit, bit, bit, 0, 0, 0)
        # gVisor has no ambient capabilities, so there the programs that a function starts do not inherit this one.
        with contextlib.suppress(OSError):
            call("prctl", PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, CAP_DAC_READ_SEARCH, 0, 0)


def drop_capabilities() -> None:
    set_capabilities(0, 0, 0, 0, 0, 0)


def set_capabilities(*words: int) -> None:
    header = (ctypes.c_uint32 * 2)(CAPABILITIES_VERSION, 0)
    call("capset", ctypes.byref(header), ctypes.byref((ctypes.c_uint32 * 6)(*words)))


def own_user_namespace() -> None:
    user, group = os.geteuid(), os.getegid()
    call("unshare", CLONE_NEWUSER)
    maps = (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1"))
    for name, text in maps:
        with open("/proc/self/" + name, "w") as file:
            file.write(text)


def back_to_own_pids() -> None:
    own = os.open("/proc/self/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
    try:
        call("setns", own, CLONE_NEWPID)
    finally:
        os.close(own)


def run_in_child(work: Callable[[], Any]) -> Any:
    """Runs `work` in a child process, so that its side effects do not reach this process. Returns the result."""
    ours, theirs = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            os.write(theirs, json.dumps(work()).encode())
        finally:
            os._exit(0)
    os.close(theirs)
    with os.fdopen(ours, "rb") as file:
        text = file.read()
    os.waitpid(pid, 0)
    return json.loads(text) if text else {"own-user": "it could not be tried"}


def run_as_init(on_end: Callable[[int], None]) -> None:
    """Forks the slot, and stays behind as the init process of the slot's PID namespace.

    This function returns only in the slot. The init process exits when the slot does, and the kernel then kills all
    other processes in the namespace.
    """
    slot = os.fork()
    if slot == 0:
        call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != 1:
            os._exit(1)
        os.setsid()
        return
    try:
        while True:
            pid, status = os.waitpid(-1, 0)
            if pid == slot:
                on_end(status)
                break
    finally:
        os._exit(0)


def end_group(pid: int) -> None:
    for end in (os.killpg, os.kill):
        try:
            end(pid, signal.SIGKILL)
        except OSError:
            pass


def end_strays(known: dict[int, int]) -> None:
    """Kills processes that left their slot's process group. They became our children when the slot exited."""
    try:
        with open(f"/proc/self/task/{os.getpid()}/children") as file:
            pids = [int(pid) for pid in file.read().split()]
    except OSError:
        return
    for pid in pids:
        if pid not in known:
            end_group(pid)


def describe_status(status: int) -> str:
    return f"signal {os.WTERMSIG(status)}" if os.WIFSIGNALED(status) else f"exit {os.WEXITSTATUS(status)}"
