"""Detects the restrictions that are available on this machine, by trying them in a temporary process."""

from __future__ import annotations

import mmap
import os
import resource
import sys
from typing import Any

from . import processes
from .processes import CLONE_NEWNET, CLONE_NEWPID, PR_SET_CHILD_SUBREAPER, PR_SET_NO_NEW_PRIVS, become, run_in_child
from .restrictions import call, common_places, hide, isolate, landlock_version, readable


class Sandbox:
    def __init__(self, config: dict[str, Any]) -> None:
        self.config = config
        self.mounts: list[str] = config.get("mounts") or config.get("mount") or []
        self.restrictions: set[str] = set()
        self.remarks: list[str] = []
        # A slot that gets the capability to read any file is confined to these paths with Landlock.
        self.open_places: list[str] = []

    def set_up(self) -> str | None:
        """Sets up the sandbox. Returns an error message if functions must not run on this machine, or else None."""
        missing = [place for place in self.mounts if not os.path.exists(place)]
        if missing:
            return f"--mount {missing[0]}: there is no such folder"
        self.restrictions = {"no-new-privileges", "memory", "file-size", "cpu", "empty-directory"}
        self.restrictions -= {
            name for name in ("memory", "file-size", "cpu") if not self.config[name.replace("-", "_")]
        }
        found = run_in_child(self.try_restrictions)
        closed, can_hide = found.pop("closed", None), found.pop("can_hide", False)
        for name, message in found.items():
            if message is True:
                self.restrictions.add(name)
            elif isinstance(message, str):
                self.remarks.append(f"{name}: {message}")
        self.adopt_orphans()
        if "memory" in self.restrictions and run_in_child(can_exceed_data_limit) is True:
            self.remarks.append("memory: the kernel limits only the address space, to a multiple of the limit")
        why = self.open_closed(closed, can_hide) if closed else None
        if why:
            return why
        if "own-user" in self.restrictions and self.config["processes"]:
            self.restrictions.add("processes")
        elif self.config["processes"]:
            self.remarks.append("processes: the limit requires the own-user restriction")
        if "user-namespace" in self.restrictions:
            self.restrictions.discard("user-namespace")
            processes.own_user_namespace()
        if can_hide:
            hide(self.config["hidden"], self.config["directory"])
        if self.config["network"]:
            self.restrictions.discard("no-network")
            self.remarks.append("no-network: turned off, because network access was granted")
        elif "no-network" in self.restrictions:
            call("unshare", CLONE_NEWNET)
        if self.config["unrestricted"]:
            return None
        if closed and not landlock_version():
            return (
                f"{closed} is not world-readable, and the kernel lacks Landlock: fix that, or add --allow-unrestricted"
            )
        if self.config["token"] and "no-secrets" not in self.restrictions:
            why = f"functions could read the tokens ({found['no-secrets']}): make the token file private (chmod 600)"
            return why + ", as well as any TLS key, and start the worker as root, or add --allow-unrestricted"
        return None

    def adopt_orphans(self) -> None:
        try:
            call("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        except OSError as error:
            if "own-processes" not in self.restrictions:
                self.remarks.append(f"subreaper: a process that leaves its slot's group outlives the slot ({error})")

    def open_closed(self, closed: str, can_hide: bool) -> str | None:
        message = f"own-user: {closed} is not world-readable, so functions read only Python, system and --mount paths"
        if not landlock_version():
            message = f"landlock: {closed} is not world-readable, so functions run only with --allow-unrestricted"
        self.remarks.append(message)
        places = common_places()
        if os.path.realpath(self.config["directory"]).startswith("/dev/shm/"):
            places.remove("/dev/shm")
            self.remarks.append("own-user: /dev/shm holds the files of all functions, so none can read it: set TMPDIR")
        self.open_places = ["/"] if self.config["unrestricted"] else places + self.mounts
        for place in self.config["hidden"]:
            for mount in self.mounts:
                if not can_hide and os.path.commonpath((mount, place)) == mount:
                    return f"--mount {mount}: functions could read {place}, which cannot be hidden here"
        why = run_in_child(self.try_closed)
        cannot = f"functions cannot be given access to {closed} ({why}): make it world-readable"
        return cannot if why else None

    def try_restrictions(self) -> dict[str, Any]:
        found: dict[str, Any] = {}
        if os.geteuid() != 0:
            found["own-user"] = "not started as root"
            try:
                processes.own_user_namespace()
                found["user-namespace"] = True
            except OSError as error:
                why = f"not started as root, and no user namespace: {error}"
                return {**found, "own-processes": why, "no-network": why, "no-secrets": why}
        try:
            hide(self.config["hidden"], self.config["directory"])
            found["can_hide"] = True
        except OSError:
            pass  # If slots run as separate users, file permissions are enough.
        for name, flag in (("own-processes", CLONE_NEWPID), ("no-network", CLONE_NEWNET)):
            try:
                call("unshare", flag)
                if flag == CLONE_NEWPID:
                    processes.back_to_own_pids()
                found[name] = True
            except OSError as error:
                found[name] = str(error)
        if "own-user" not in found:
            places = [place for place in [*self.mounts, *sys.path, os.__file__] if os.path.exists(place)]
            try:
                become(self.config["user_base"], False)
                found["own-user"] = True
                closed = [place for place in places if not can_read(place)]
                if closed:
                    found["closed"] = closed[0]
            except OSError as error:
                found["own-user"] = str(error)
        found["no-secrets"] = self.try_secrets()
        return found

    def try_closed(self) -> str | None:
        try:
            become(self.config["user_base"], True)
        except OSError as error:
            return str(error)
        return None

    def try_secrets(self) -> bool | str:
        """Checks that a sandboxed process can read neither the hidden paths nor its parent's environment.

        Returns True on success, and otherwise a message that names the readable path.
        """
        processes.drop_capabilities()
        call("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        if landlock_version():
            isolate(self.config["token"])
        seen = readable(self.config["hidden"] + [f"/proc/{self.config['pid']}/environ"])
        return f"{seen} can be read" if seen else True


def can_exceed_data_limit() -> bool:
    """Whether RLIMIT_DATA exempts mappings, as it does in gVisor. Call this function in a temporary process."""
    limits = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (1, limits[1]))
    try:
        mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE).close()
    except (OSError, MemoryError):
        return False
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, limits)
    return True


def can_read(place: str) -> bool:
    try:
        if os.path.isdir(place):
            os.listdir(place)
        else:
            open(place, "rb").close()
    except OSError:
        return False
    return os.path.exists(place)
