"""The programs still load all the data of each release, and still accept its options."""

import functools
import hashlib
import json
import re
import subprocess
import tempfile

import pytest
import redis
from support.programs import BALANCER, DHT, FAAS, PROGRAMS, SCHEDULER
from support.waiting import until

from released import programs
from released.programs import ask, ask_first_node, recorded, request, run, serving, title

# The command that reads a key of dht, by the type of its recorded value.
READS = {str: lambda key: ["GET", key], dict: lambda key: ["HGETALL", key], list: lambda key: ["LRANGE", key, 0, -1]}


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
    until(lambda: wrong or client.dbsize() == len(facts["keys"]), lambda: f"the recorded size, not {client.dbsize()}")
    return wrong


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


def dht(where, facts, cores):
    """Repeatedly starts dht on recorded data, checks the keys, changes some of them and kills the server.

    The last start follows a snapshot.
    """
    stages = [("as recorded", cores), ("after writes", cores), ("on all cores", []), ("after a snapshot", cores)]
    command = [DHT, "serve", "--port", "0", "--data", where, "--durability", "sync"]
    for index, (stage, options) in enumerate(stages):
        with serving(*command, *options, kill=True) as ready:
            if wrong := differences(ready, facts):
                return [f"{key} {stage}" for key in wrong]
            client = redis.Redis("127.0.0.1", int(ready["resp"].rsplit(":", 1)[1]))
            if stage == "on all cores":
                client.save()
            change(client, facts["keys"], 100 + 10 * index)
    return []


def dht_cluster(where, facts):
    with programs.dht_nodes(facts["nodes"], where):
        # The keys `a` and `b` are in opposite halves of the slots, so both shards of a cluster must accept a write.
        for key in "ab":
            until(lambda key=key: ask_first_node("set", key, "new") == "OK\n", "a write")
        return [line for line, reply in facts["replies"].items() if ask_first_node(*line.split()) != reply]


def dht_settings(where, facts):
    with programs.dht_member(where) as cli:
        return [name for name, value in facts["settings"].items() if cli(f"config get {name}") != [name, value]]


def faas(where, facts, is_shared):
    with (
        programs.faas_store(where, is_shared) as store,
        serving(FAAS, "serve", "--port", "0", "--store", store, "--workers", "1") as ready,
    ):
        at = ready["http"]
        result = lambda task: ask(at, f"/result/{task}")["result"]
        digest = lambda task: hashlib.sha256(result(task).encode()).hexdigest()
        wrong = [task for task, expected in facts["results"].items() if result(task) != expected]
        wrong += [task for task, expected in facts.get("large", {}).items() if digest(task) != expected]
        wrong += [task for task in facts.get("queued", []) if ask(at, f"/status/{task}")["status"] != "QUEUED"]
        return wrong + list({facts["function"]} - {each["function_id"] for each in ask(at, "/functions")["functions"]})


def scheduler(where, facts):
    with serving(SCHEDULER, "up", "--port", "0", "--data", where) as ready:
        at = ready["client"]
        until(lambda: ask(at, "/api/v1/jobs"), "a leader")
        wrong = [job for job, out in facts["jobs"].items() if ask(at, f"/api/v1/jobs/{job}")["result"]["stdout"] != out]
        wrong += [path for path, text in facts.get("files", {}).items() if request(at, "GET", path).text != text]
        if "defined" in facts:
            # This run succeeds only if its jobs get the recorded input file, secret and environment.
            run(SCHEDULER, "run", "--wait", facts["defined"], "--server", at)
        return wrong


def balancer(where, facts):
    with programs.balancer(where) as ready:
        command = lambda *words: run(BALANCER, *words, "--admin", ready["admin"])
        found = programs.deployment(ready["admin"])
        wrong = [key for key, value in facts["shop"].items() if found[key] != value]
        if command("logs", "shop").splitlines()[: len(facts["output"])] != facts["output"]:
            wrong.append("output")
        # Only the state directory still has the environment of the earlier version.
        count = lambda: command("logs", "shop").count(facts["earlier"]["prints"])
        before = count()
        command("rollback", "shop", "--to", str(facts["earlier"]["version"]))
        until(lambda: count() > before, "the output of the earlier version")
        return wrong


def tables(where, facts):
    with programs.shortener(where) as at:
        target = lambda code: request(at, "GET", f"/{code}").getheader("Location")
        return [code for code, url in facts["links"].items() if target(code) != url]


# The reader of each archive. It gets the unpacked folder and the recorded facts, and returns the items that differ.
READERS = {
    "dht-log": functools.partial(dht, cores=[]),
    "dht-snapshot": functools.partial(dht, cores=["--cores", "0"]),
    "dht-types": dht_cluster,
    "dht-shards": dht_cluster,
    "dht-settings": dht_settings,
    "faas": functools.partial(faas, is_shared=False),
    "faas-shared": functools.partial(faas, is_shared=True),
    "scheduler": scheduler,
    "balancer": balancer,
    "tables": tables,
}


# These include the archives of formats that have changed between releases.
@pytest.mark.parametrize("archive", recorded("*.tar.xz"), ids=title)
def test_recorded_data_opens_whole(archive):
    name = archive.name.removesuffix(".tar.xz")
    with tempfile.TemporaryDirectory() as where:
        run("tar", "--no-same-owner", "-C", where, "-xJf", archive)
        assert READERS[name](where, json.loads(archive.with_name(f"{name}.json").read_text())) == []


@functools.cache
def is_refused(program, subcommand, flag):
    """Returns whether a program refuses an option. Most options are in several releases, so the result is cached."""
    # The unknown option is passed twice, because `flag` might consume the first copy as its value.
    words = [PROGRAMS / program, *subcommand.split(), flag, "--surely-no-option", "--surely-no-option"]
    errors = subprocess.run(words, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL).stderr
    return bool(re.search(rf"unexpected argument '{flag}'|unrecognized subcommand", errors))


@pytest.mark.parametrize("file", recorded("options.json"), ids=title)
def test_recorded_options_are_accepted(file):
    refused = [
        f"{program} {subcommand} {flag}"
        for program, subcommands in json.loads(file.read_text()).items()
        for subcommand, flags in subcommands.items()
        for flag in flags
        if is_refused(program, subcommand, flag)
    ]
    assert refused == []
