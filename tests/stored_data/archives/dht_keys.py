"""The log and the snapshot of a standalone dht, with every key compared."""

import subprocess
import time
from functools import partial

import redis
from support.programs import DHT
from support.waiting import until

from stored_data.programs import serving

# The command that reads a key of dht, by the type of its recorded value.
READS = {str: lambda key: ["GET", key], dict: lambda key: ["HGETALL", key], list: lambda key: ["LRANGE", key, 0, -1]}


def collections(cli):
    """Writes small and large hashes and lists, which are stored differently, with expiry times. Returns them."""
    keys = {}
    for prefix, count in [("", 10), ("large ", 1000)]:
        fields = keys[prefix + "hash"] = {f"f{n}": f"value {n}" for n in range(count)}
        cli("hset", prefix + "hash", "soon", "gone", *(word for pair in fields.items() for word in pair))
        cli("hpexpire", prefix + "hash", "50", "fields", "1", "soon")
        cli("hexpireat", prefix + "hash", "4102444802", "fields", "2", "f1", "f2")
        elements = keys[prefix + "list"] = [f"element {n}" for n in range(count)]
        cli("rpush", prefix + "list", *elements)
    cli("expireat", "large list", "4102444801")
    return keys


def change_collections(cli, keys):
    """Changes the collections in each way that the log records, and updates `keys` to match."""
    for key in ("hash", "large hash"):
        cli("hpersist", key, "fields", "1", "f2")
        cli("hdel", key, "f3")
        cli("hset", key, "f4", "changed")
        del keys[key]["f3"]
        keys[key]["f4"] = "changed"
    for key in ("list", "large list"):
        cli("ltrim", key, "1", "-2")
        cli("lset", key, "0", "changed")
        cli("linsert", key, "before", "element 2", "inserted")
        cli("lrem", key, "1", "element 2")
        cli("lpush", key, "first")
        keys[key] = ["first", "changed", "inserted", *keys[key][3:-1]]
    cli(stdin=b'multi\nlmove "large list" list left right\ncopy "large hash" copied\nexec\n')
    keys["list"].append(keys["large list"].pop(0))
    keys["copied"] = keys["large hash"]


def write(folder, durability, snapshot):
    options = ["--port", "0", "--data", folder, "--durability", durability]
    with serving(DHT, "serve", *options, kill=not snapshot) as ready:
        return write_keys(ready["resp"].rsplit(":", 1)[1], snapshot)


def write_keys(port, snapshot):
    def cli(*words, stdin=None):
        return subprocess.run(["redis-cli", "-p", port, *words], check=True, capture_output=True, input=stdin).stdout

    keys = {f"key:{n}": f"value {n} " + "x" * (n % 300) for n in range(2000)}
    keys |= {"clé ü 键": "Grüße, 世界 🙂", "empty": "", "counter": "42", "big": "b" * 300_000}
    for key, value in keys.items():
        if key not in ("counter", "big"):
            cli("set", key, value)
    cli("-x", "set", "big", stdin=b"b" * 300_000)
    for _ in range(42):
        cli("incr", "counter")
    cli("set", "soon", "gone", "px", "50")
    cli("set", "later", "there", "exat", "4102444800")
    keys["later"] = "there"
    keys |= collections(cli)
    if snapshot:
        cli("save")
        cli("set", "after", "the snapshot")
        keys["after"] = "the snapshot"
    change_collections(cli, keys)
    cli("mset", "{a}1", "one", "b2", "two", "c3", "three")
    keys |= {"{a}1": "one", "b2": "two", "c3": "three"}
    cli("del", "key:7", "key:8")
    del keys["key:7"], keys["key:8"]
    cli("-n", "5", "mset", "key:1", "in five", "moved", "to nine")
    cli("-n", "5", "move", "moved", "9")
    cli("-n", "9", "setrange", "moved", "3", "NINE")
    cli("-n", "3", "set", "swapped", "from three")
    cli("swapdb", "3", "12")
    databases = {"5": {"key:1": "in five"}, "9": {"moved": "to NINE"}, "12": {"swapped": "from three"}}
    time.sleep(0.2)
    expire = {"later": 4102444800, "large list": 4102444801}
    field_expire = {key: {"f1": 4102444802, "f2": -1} for key in ("hash", "large hash")}
    return {"keys": keys, "expire": expire, "field_expire": field_expire, "databases": databases}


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


def read(where, facts, cores):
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


ARCHIVES = {
    "dht-log": (partial(write, durability="sync", snapshot=False), partial(read, cores=[])),
    "dht-snapshot": (partial(write, durability="batch", snapshot=True), partial(read, cores=["--cores", "0"])),
}
