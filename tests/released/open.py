#!/usr/bin/env python3
"""Whether programs keep what a release promised: its data folders open whole, its options are still taken.

    open.py BIN_DIR [RELEASE ...]     BIN_DIR holds the programs to be tried; all releases beside this file, unless named

Exit status 0 and one line for each that holds; 1 when any does not, with what is missing.
"""

import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request

from checks import check, finish, releases, start

BIN = os.path.abspath(sys.argv[1])


def get(url):
    with urllib.request.urlopen(url, timeout=30) as answer:
        return json.load(answer)


def folder(release, name):
    where = tempfile.mkdtemp()
    subprocess.run(["tar", "-C", where, "-xJf", f"{release}/{name}.tar.xz"], check=True)
    with open(f"{release}/{name}.json") as file:
        return where, json.load(file)


def dht(release, name, cores):
    where, facts = folder(release, name)
    child, ready = start(f"{BIN}/dht", "serve", "--port", "0", "--data", where, "--durability", "sync", *cores)
    if not child:
        return check(f"{release.name} {name}", False, ready)
    port = ready["resp"].rsplit(":", 1)[1]
    cli = lambda *words: (
        subprocess.run(["redis-cli", "-p", port, *words], check=True, capture_output=True).stdout[:-1].decode()
    )
    wrong = [key for key, value in facts["keys"].items() if cli("get", key) != value]
    wrong += [key for key, at in facts["expire"].items() if cli("expiretime", key) != str(at)]
    for number, keys in facts.get("databases", {}).items():
        wrong += [key for key, value in keys.items() if cli("-n", number, "get", key) != value]
    # A key whose time is over is counted until it is removed.
    until = time.monotonic() + 20
    while (count := cli("dbsize")) != str(len(facts["keys"])) and time.monotonic() < until:
        time.sleep(0.1)
    child.terminate()
    child.wait()
    check(
        f"{release.name} {name} {' '.join(cores)}",
        not wrong and count == str(len(facts["keys"])),
        f"{len(wrong)} keys differ ({wrong[:3]}), {count} of {len(facts['keys'])} there",
    )


def faas(release):
    where, facts = folder(release, "faas")
    child, ready = start(f"{BIN}/faas", "serve", "--port", "0", "--store", f"log:{where}", "--workers", "1")
    if not child:
        return check(f"{release.name} faas", False, ready)
    result = lambda task: get(f"http://{ready['http']}/result/{task}")["result"]
    wrong = [task for task, expected in facts["results"].items() if result(task) != expected]
    for task, digest in facts.get("large", {}).items():
        if hashlib.sha256(result(task).encode()).hexdigest() != digest:
            wrong.append(task)
    child.terminate()
    child.wait()
    check(f"{release.name} faas", not wrong, f"{len(wrong)} results differ")


def scheduler(release):
    where, facts = folder(release, "scheduler")
    child, ready = start(f"{BIN}/scheduler", "up", "--port", "0", "--data", where)
    if not child:
        return check(f"{release.name} scheduler", False, ready)
    wrong = list(facts["jobs"])
    for _ in range(100):
        try:
            wrong = [
                j
                for j, out in facts["jobs"].items()
                if get(f"http://{ready['client']}/api/v1/jobs/{j}")["result"]["stdout"] != out
            ]
            break
        except OSError:
            time.sleep(0.1)
    child.terminate()
    child.wait()
    check(f"{release.name} scheduler", not wrong, f"{len(wrong)} jobs differ")


def options(release):
    with open(f"{release}/options.json") as file:
        known = json.load(file)
    for program, subcommands in known.items():
        gone = []
        for subcommand, flags in subcommands.items():
            for flag in flags:
                # Twice, as some options take any word for their value.
                words = [f"{BIN}/{program}", *subcommand.split(), flag, "--surely-no-option", "--surely-no-option"]
                said = subprocess.run(
                    words, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL
                ).stderr
                if re.search(rf"unexpected argument '{flag}'|unrecognized subcommand", said):
                    gone.append(f"{subcommand} {flag}")
        check(f"{release.name} options of {program}", not gone, ", ".join(gone[:5]))


for release in releases(sys.argv[2:]):
    dht(release, "dht-log", [])
    dht(release, "dht-snapshot", ["--cores", "0"])
    faas(release)
    scheduler(release)
    options(release)
finish()
