"""Tasks that set something up on first use. Each of them runs several times."""

import asyncio
import atexit
import concurrent.futures
import contextvars
import decimal
import functools
import getpass
import logging
import multiprocessing
import os
import pwd
import queue
import random
import signal
import subprocess
import sys
import tempfile
import threading
import warnings
from pathlib import Path

import httpx
from django.conf import settings
from django.utils import timezone

from shop.kinds import Money

TASKS = []
tenant = contextvars.ContextVar("tenant", default=None)


def task(function):
    TASKS.append(function)
    return function


@functools.cache
def once(function, *args, **kwargs):
    return function(*args, **kwargs)


@task
def log_handler():
    once(logging.basicConfig, filename=f"{settings.DATA}/root.log", level="DEBUG")
    for name in ("httpcore", "asyncio"):
        once(logging.getLogger(name).setLevel, "ERROR")
    logging.getLogger("audit").debug("audited")


@task
def temporary_files():
    return os.path.exists(once(tempfile.mkstemp)[1]), os.path.isdir(once(tempfile.TemporaryDirectory).name)


@task
def environment():
    once(os.environ.setdefault, "REGION", "north")
    return os.getenv("REGION"), subprocess.getoutput("echo $REGION")


@task
def working_directory():
    once(os.chdir, once(tempfile.mkdtemp))
    Path(str(len(os.listdir()))).touch()
    return sorted(os.listdir())


@task
def interpreter_settings():
    once(sys.path.append, "/plugins")
    once(sys.setrecursionlimit, 2345)
    once(warnings.simplefilter, "error", BytesWarning)
    once(signal.signal, signal.SIGUSR1, print)
    return sys.path[-1], sys.getrecursionlimit(), warnings.filters[0], signal.getsignal(signal.SIGUSR1)


def enter_context():
    tenant.set("acme")
    decimal.getcontext().prec = 4
    timezone.activate("Europe/Oslo")
    random.seed(7)


@task
def context():
    once(enter_context)
    return tenant.get(), decimal.Decimal(1) / 3, timezone.get_current_timezone_name(), random.random()


def start_echo():
    requests, replies = queue.Queue(), queue.Queue()
    threading.Thread(
        target=lambda: [replies.put(each) for each in enumerate(iter(requests.get, 0))], daemon=True
    ).start()
    return requests, replies


@task
def threads():
    requests, replies = once(start_echo)
    once(concurrent.futures.ThreadPoolExecutor, 1).submit(requests.put, "ping")
    return replies.get()


@task
def process_pool():
    pool = once(multiprocessing.get_context("fork").Pool, 1)
    return pool.apply(Money(2).doubled) == Money(4), pool.apply(os.getpid) == once(pool.apply, os.getpid)


@task
def child_process():
    command = "n=0; while read line; do echo $((n += 1)); done"
    child = once(subprocess.Popen, command, shell=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
    child.stdin.write(b"\n")
    return child.stdout.readline()


@task
async def http_client():
    response = await once(httpx.AsyncClient, trust_env=False, verify=False).get(os.environ["SHOP_URL"])
    return response.status_code, asyncio.get_running_loop() is once(asyncio.get_running_loop)


@task
def umask():
    Path(settings.DATA, "report").touch()
    return oct(os.stat(f"{settings.DATA}/report").st_mode), os.umask(0o002)


@task
def user():
    name = getpass.getuser()
    return pwd.getpwuid(os.getuid()).pw_name == name, pwd.getpwnam(name).pw_uid == os.getuid(), Path.home().is_dir()


class Prefixed:
    def write(self, text):
        return sys.__stdout__.write(text.replace("hello", "shop: hello"))

    def flush(self):
        sys.__stdout__.flush()


@task
def standard_output():
    once(setattr, sys, "stdout", once(Prefixed))
    print("hello", flush=True)


@task
def at_exit():
    file = once(open, f"{settings.DATA}/exit.log", "w")
    file.write("buffered\n")
    once(atexit.register, print, "exited", file=file, flush=True)
