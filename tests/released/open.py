#!/usr/bin/env python3
"""Checks that the programs still load all the data of a release, and still accept the release's options.

    open.py BIN_DIR [RELEASE ...]     BIN_DIR holds the programs to check; the default is every release in this folder

Prints one line per check. If a check fails, its line shows what is missing, and the exit status is 1.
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

import redis
from checks import HERE, check, finish, releases, start

BIN = os.path.abspath(sys.argv[1])
# The command that reads a key of dht, by the type of its recorded value.
READS = {str: lambda key: ["GET", key], dict: lambda key: ["HGETALL", key], list: lambda key: ["LRANGE", key, 0, -1]}


def get(url):
    with urllib.request.urlopen(url, timeout=30) as answer:
        return json.load(answer)


def folder(release, name):
    where = tempfile.mkdtemp()
    subprocess.run(["tar", "-C", where, "-xJf", f"{release}/{name}.tar.xz"], check=True)
    with open(f"{release}/{name}.json") as file:
        return where, json.load(file)


def differences(ready, facts):
    """Returns the keys whose value or expiry time differs from the one recorded in `facts`."""
    port = int(ready["resp"].rsplit(":", 1)[1])
    wrong = []
    for number, keys in {"0": facts["keys"], **facts.get("databases", {})}.items():
        client = redis.Redis("127.0.0.1", port, int(number), decode_responses=True)
        reads = client.pipeline(transaction=False)
        for key, value in keys.items():
            reads.execute_command(*READS[type(value)](key))
        wrong += [key for (key, value), found in zip(keys.items(), reads.execute()) if found != value]
        wrong += set(client.keys()) - set(keys)
    client = redis.Redis("127.0.0.1", port)
    wrong += [key for key, at in facts["expire"].items() if client.expiretime(key) != at]
    for key, fields in facts.get("field_expire", {}).items():
        if client.execute_command("HEXPIRETIME", key, "FIELDS", len(fields), *fields) != list(fields.values()):
            wrong.append(key)
    # DBSIZE counts an expired key until the server has removed it, so wait for the count to settle.
    until = time.monotonic() + 20
    while (count := client.dbsize()) != len(facts["keys"]) and time.monotonic() < until:
        time.sleep(0.1)
    return wrong if count == len(facts["keys"]) else [*wrong, f"DBSIZE {count}"]


def change(client, keys, number):
    """Changes ten recorded keys, starting at `key:{number}`, and adds to a hash and a list. Updates `keys` to match."""
    for key in [f"key:{n}" for n in range(number, number + 10, 2)]:
        client.append(key, "+")
        keys[key] += "+"
    for key in [f"key:{n}" for n in range(number + 1, number + 10, 2)]:
        client.rename(key, f"renamed:{key}")
        keys[f"renamed:{key}"] = keys.pop(key)
    client.pipeline().hset("hash", number, "new").rpush("list", number).execute()
    keys.setdefault("hash", {})[str(number)] = "new"
    keys.setdefault("list", []).append(str(number))


def dht(release, name, cores):
    """Repeatedly starts dht on recorded data, checks the keys, changes some of them and kills the server.

    The last start follows a snapshot.
    """
    where, facts = folder(release, name)
    stages = [("as recorded", cores), ("after writes", cores), ("on all cores", []), ("after a snapshot", cores)]
    for index, (stage, options) in enumerate(stages):
        title = " ".join([release.name, name, *options, stage])
        child, ready = start(f"{BIN}/dht", "serve", "--port", "0", "--data", where, "--durability", "sync", *options)
        if not child:
            return check(title, False, ready)
        try:
            wrong = differences(ready, facts)
            check(title, not wrong, f"{len(wrong)} keys differ, such as {wrong[:3]}")
            client = redis.Redis("127.0.0.1", int(ready["resp"].rsplit(":", 1)[1]))
            if stage == "on all cores":
                client.save()
            change(client, facts["keys"], 100 + 10 * index)
        finally:
            child.kill()
            child.wait()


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
                # The unknown option is passed twice, because `flag` might consume the first copy as its value.
                words = [f"{BIN}/{program}", *subcommand.split(), flag, "--surely-no-option", "--surely-no-option"]
                said = subprocess.run(
                    words, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL
                ).stderr
                if re.search(rf"unexpected argument '{flag}'|unrecognized subcommand", said):
                    gone.append(f"{subcommand} {flag}")
        check(f"{release.name} options of {program}", not gone, ", ".join(gone[:5]))


# A new storage format of dht is recorded in a `dht-format-*` folder, without waiting for a release.
for release in releases(sys.argv[2:]) + ([] if sys.argv[2:] else sorted(HERE.glob("dht-format-*"))):
    dht(release, "dht-log", [])
    dht(release, "dht-snapshot", ["--cores", "0"])
    if not (release / "options.json").exists():
        continue
    faas(release)
    scheduler(release)
    options(release)
finish()
