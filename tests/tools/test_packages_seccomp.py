"""Tests the seccomp profile of the container images.

It must allow ordinary programs and io_uring, and deny the calls that Docker's default profile denies. The profile is
loaded with libseccomp, as a container runtime would load it for a container without extra capabilities.
"""

import concurrent.futures
import ctypes
import errno
import functools
import json
import os
import pathlib
import platform
import shutil
import socket
import subprocess
import tempfile
import threading

import pytest
from dht.server import Server
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX

pytestmark = pytest.mark.extended

PROFILE = ROOT / "scripts/container/seccomp.json"
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
OPERATORS = {"SCMP_CMP_LT": 2, "SCMP_CMP_EQ": 4, "SCMP_CMP_GT": 6, "SCMP_CMP_MASKED_EQ": 7}
ALLOW, ERRNO = 0x7FFF0000, 0x00050000
CLONE_NEWUSER, CLONE_FS = 0x10000000, 0x200
ADDR_NO_RANDOMIZE = 0x40000
LIBSECCOMP = "libseccomp.so.2"

libc = ctypes.CDLL(None, use_errno=True)


class Comparison(ctypes.Structure):
    _fields_ = (("index", ctypes.c_uint), ("op", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64))


def load_profile():
    seccomp = ctypes.CDLL(LIBSECCOMP)
    profile = json.loads(PROFILE.read_text())
    seccomp.seccomp_init.restype = ctypes.c_void_p
    context = ctypes.c_void_p(seccomp.seccomp_init(ERRNO | profile["defaultErrnoRet"]))
    for rule in profile["syscalls"]:
        includes = rule.get("includes", {})
        if "caps" in includes or ARCHITECTURE not in includes.get("arches", [ARCHITECTURE]):
            continue
        action = ALLOW if rule["action"] == "SCMP_ACT_ALLOW" else ERRNO | rule["errnoRet"]
        arguments = [Comparison(each["index"], OPERATORS[each["op"]], each["value"]) for each in rule.get("args", [])]
        array = (Comparison * len(arguments))(*arguments)
        for name in rule["names"]:
            # Skip system calls that libseccomp does not know, as container runtimes do.
            if (number := seccomp.seccomp_syscall_resolve_name(name.encode())) != -1:
                assert seccomp.seccomp_rule_add_array(context, action, number, len(arguments), array) == 0, name
    assert seccomp.seccomp_load(context) == 0


def confined(test):
    """Runs a test in a thread of its own, because the profile cannot be removed from the thread that loads it."""

    @functools.wraps(test)
    def run():
        with concurrent.futures.ThreadPoolExecutor(1, initializer=load_profile) as pool:
            pool.submit(test).result()

    return run


def error_of(name, *arguments):
    number = ctypes.CDLL(LIBSECCOMP).seccomp_syscall_resolve_name(name.encode())
    result = libc.syscall(number, *map(ctypes.c_long, arguments))
    return ctypes.get_errno() if result == -1 else None


@confined
def test_files_are_copied_with_their_metadata():
    with tempfile.TemporaryDirectory() as folder:
        source = pathlib.Path(folder, "source")
        source.mkdir()
        (source / "a").write_text("apples")
        assert pathlib.Path(shutil.copytree(source, f"{folder}/copy"), "a").read_text() == "apples"
        os.mkfifo(source / "pipe")


@confined
def test_threads_and_processes_start():
    outputs = []
    thread = threading.Thread(
        target=lambda: outputs.append(subprocess.check_output(["echo", "started"], timeout=WAIT_SECONDS_MAX))
    )
    thread.start()
    thread.join()
    assert outputs == [b"started\n"]


@confined
def test_a_server_runs_on_io_uring():
    with Server() as server, socket.create_connection(server.resp, WAIT_SECONDS_MAX) as connection:
        connection.sendall(b"PING\r\n")
        assert connection.recv(100) == b"+PONG\r\n"


@confined
def test_calls_that_docker_denies_are_denied():
    # Without the profile, each of these calls would succeed or fail with EINVAL, so the errors below come from the
    # profile.
    assert error_of("clone", CLONE_NEWUSER | CLONE_FS, 0, 0, 0, 0) == errno.EPERM
    assert error_of("clone3", 0, 0) == errno.ENOSYS
    assert error_of("unshare", 0) == errno.EPERM
    assert error_of("socket", socket.AF_VSOCK, -1, 0) == errno.EPERM
    assert error_of("socket", socket.AF_ALG, -1, 0) == errno.EPERM
    assert error_of("personality", ADDR_NO_RANDOMIZE) == errno.EPERM
