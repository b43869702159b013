"""The data types, shards, backups and stored settings of dht, compared through the replies of redis-cli."""

import contextlib
import os
import socket
import subprocess
import time
from functools import partial

from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from stored_data.programs import FLUSH_SECONDS, run, running, serving

# The members of a dht cluster store each other's addresses, so the recorded nodes need fixed ones.
NODE_HOST, NODE_PORT = "127.77.0.{}", 4379
FIRST_NODE = f"{NODE_HOST.format(1)}:{NODE_PORT}"

TYPE_WRITES = """hset h a 1 b two; hexpireat h 4102444800 fields 1 b; rpush l x y z; sadd s 3 1 2; sadd words pear;
    zadd z 1.5 a -inf b; xadd x 1-1 f v; xadd x 2-1 g w; xgroup create x g 0; xreadgroup group g c count 1 streams x >;
    pfadd p a b c; geoadd geo 13.4 52.5 berlin; setbit bits 77 1; acl setuser reader on nopass ~h +hgetall; save"""
TYPE_READS = """hmget h a b; hexpiretime h fields 1 b; lrange l 0 -1; smismember s 1 2 3 4; smembers words;
    zrange z 0 -1 withscores; xrange x - +; xpending x g; pfcount p; geohash geo berlin; bitpos bits 1; llen long;
    lindex long 4321; hget wide f4321; zrank ranks m4321; fcall double 0 21"""
LIBRARY = "#!lua name=lib\nredis.register_function('double', function(keys, args) return 2 * args[1] end)"
# The options of `dht export` for each file of a backup.
EXPORTS = {"backup.resp": [], "backup.rdb": ["--rdb"]}


def dht_nodes(nodes, folder):
    """Runs a node of dht for each list of options in `nodes`."""
    for index in range(len(nodes)):
        # This fails if another program listens there.
        socket.create_server((NODE_HOST.format(index + 1), NODE_PORT)).close()
    return running([[DHT, "serve", *options] for options in nodes], folder)


def ask_first_node(*words):
    """Returns the output of redis-cli for a command. It is empty while the first of `dht_nodes` is not listening."""
    command = ["redis-cli", "-h", NODE_HOST.format(1), "-p", str(NODE_PORT), *words]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX).stdout


def write_types():
    for line in TYPE_WRITES.split(";"):
        ask_first_node(*line.split())
    ask_first_node("rpush", "long", *map(str, range(5000)))
    ask_first_node("hset", "wide", *(word for n in range(5000) for word in (f"f{n}", f"v{n}")))
    ask_first_node("zadd", "ranks", *(word for n in range(5000) for word in (str(-n), f"m{n}")))
    ask_first_node("function", "load", LIBRARY)


def record_replies(more_reads):
    return {line.strip(): ask_first_node(*line.split()) for line in TYPE_READS.split(";") + more_reads}


def wrong_replies(facts):
    return [line for line, reply in facts["replies"].items() if ask_first_node(*line.split()) != reply]


def write_cluster(folder, shards):
    """Stores every type and a function, on one node, or on a replicated node for each entry of `shards`."""
    hosts = [NODE_HOST.format(n + 1) for n in range(len(shards) or 1)]
    nodes = [["--data", f"d{n}", "--listen", host, "--port", str(NODE_PORT)] for n, host in enumerate(hosts)]
    join = ",".join(f"{host}:{NODE_PORT}" for host, shard in zip(hosts, shards) if shard == shards[0])
    for node, shard in zip(nodes, shards):
        node += ["--key-file", "key", "--join", join]
        node += ["--shard", shard] if shard != shards[0] else []
    (folder / "key").write_text(os.urandom(32).hex())
    with dht_nodes(nodes, folder):
        until(lambda: ask_first_node("ping") == "PONG\n", "the first node")
        if shards:
            until(lambda: len(ask_first_node("cluster", "nodes").splitlines()) == len(nodes), "all nodes to join")
            run(DHT, "cluster", "status", "--wait", "60s", "--server", FIRST_NODE)
        write_types()
        if shards:
            run(DHT, "cluster", "rebalance", "--yes", "--server", FIRST_NODE)
        # Only a cluster stores its users.
        replies = record_replies(["acl dryrun reader hgetall h"] if shards else [])
        time.sleep(FLUSH_SECONDS)
    return {"nodes": nodes, "replies": replies}


def read_cluster(where, facts):
    with dht_nodes(facts["nodes"], where):
        # The keys `a` and `b` are in opposite halves of the slots, so both shards of a cluster must accept a write.
        for key in "ab":
            until(lambda key=key: ask_first_node("set", key, "new") == "OK\n", "a write")
        return wrong_replies(facts)


def empty_node():
    return serving(DHT, "serve", "--listen", NODE_HOST.format(1), "--port", NODE_PORT, "--durability", "memory")


def write_backup(folder):
    with empty_node():
        write_types()
        ask_first_node("-n", "5", "set", "later", "there", "exat", "4102444800")
        for name, options in EXPORTS.items():
            (folder / name).write_bytes(subprocess.check_output([DHT, "export", *options, FIRST_NODE]))
        replies = record_replies(["dbsize", "-n 5 get later", "-n 5 expiretime later"])
    return {"files": list(EXPORTS), "replies": replies}


def read_backup(where, facts):
    wrong = []
    for name in facts["files"]:
        with empty_node():
            run(DHT, "import", where / name, "--to", FIRST_NODE)
            wrong += [f"{name}: {line}" for line in wrong_replies(facts)]
    return wrong


@contextlib.contextmanager
def dht_member(folder):
    """Runs a cluster of one node as the leader. Yields a function that returns the lines of a request's reply."""
    options = ["--port", "0", "--data", "data", "--key-file", "key"]
    with serving(DHT, "serve", *options, cwd=folder, kill=True) as ready:
        cli = lambda line: run("redis-cli", "-p", ready["resp"].rsplit(":", 1)[1], *line.split()).splitlines()
        until(lambda: cli("set probe 1") == ["OK"], "a write")
        yield cli


def write_settings(folder):
    """Writes a cluster of one node that has stored settings, both in its snapshot and in its log."""
    with dht_member(folder) as cli:
        for line in ["config set maxmemory 1gb timeout 600", "save", "config set maxmemory-policy allkeys-lru"]:
            assert cli(line) == ["OK"], line
    return {"settings": {"maxmemory": "1073741824", "timeout": "600", "maxmemory-policy": "allkeys-lru"}}


def read_settings(where, facts):
    with dht_member(where) as cli:
        return [name for name, value in facts["settings"].items() if cli(f"config get {name}") != [name, value]]


ARCHIVES = {
    "dht-types": (partial(write_cluster, shards=[]), read_cluster),
    "dht-shards": (partial(write_cluster, shards=["main"] * 3 + ["b"] * 3), read_cluster),
    "dht-backup": (write_backup, read_backup),
    "dht-settings": (write_settings, read_settings),
}
