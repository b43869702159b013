"""The two stores of the soak test: a single dht, and three replicated nodes."""

import random

from dht.cluster.replicas import Cluster
from support.programs import DHT
from support.resp import Wire, decoded
from support.waiting import until

from soak.service import Action, Service

# Half of these keys are written only at first, so that they must survive every later snapshot and restart.
KEYS = 100
STORAGE = ("--durability", "sync", "--log-segment", "4mb", "--snapshot-after", "8mb")
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 5) end return n"
# The key names that contain {id} never repeat, so the server must forget them.
COMMANDS = (
    "20 GET cache:{key}",
    "5 SET cache:{key} {value} EX 60",
    "3 SET session:{id} {value} PX 3000",
    "3 MGET cache:{key} cache:{key2} cache:{key3}",
    "2 HSET user:{key} name {value}",
    "2 ZADD scores {id} {key}",
    "2 MULTI; LPUSH recent {value}; LTRIM recent 0 999; EXEC",
    "2 XADD events MAXLEN 1000 * key {key}",
    "2 PUBLISH news:{id} {value}",
    f'2 EVAL "{LIMITER}" 1 limit:{{id}}',
)


class Store(Service):
    name = "dht"
    requests_per_second = 50
    load_per_second = 2000

    def __init__(self, folder):
        super().__init__(folder)
        # A key may have its last acknowledged value, or that of any later write whose reply was lost.
        self.possible = {}
        self.wire = None
        self.changes = 0

    def command(self):
        # Whether the default spreads depends on idle CPUs. This test mode spreads and gathers 20 times a second.
        return [DHT, "serve", "--data", self.data, "--spread", "random", *STORAGE]

    def address(self):
        return "127.0.0.1", 6379

    def ask(self, *words):
        with Wire(self.address()) as wire:
            return checked(wire.ask(*words))

    def request(self, number):
        key = f"kept:{number if number < KEYS else random.Random(number).randrange(KEYS // 2)}"
        value = b"%d" % number
        self.wire = self.wire or Wire(self.address())
        self.possible.setdefault(key, {None}).add(value)
        try:
            assert checked(self.wire.ask("SET", key, value)) == b"OK"
        except OSError:
            with self.wire:
                self.wire = None
            raise
        self.possible[key] = {value}

    def verify(self):
        values = until(lambda: self.ask("MGET", *self.possible), "a reply")
        for (key, possible), value in zip(self.possible.items(), values, strict=True):
            assert value in possible, f"a write was lost: {key} is {value}, not one of {possible}"

    def actions(self):
        return [Action("snapshots", lambda: self.ask("BGSAVE", "SCHEDULE"))]

    def load_words(self):
        target = "redis://{}:{}".format(*self.address())
        return [target, "--keys=2k", "--value-size=200", *(f"--command={command}" for command in COMMANDS)]

    def crash(self):
        self.changes = self.events()["changes of the arrangement"]
        super().crash()

    def events(self):
        fields = dict(line.partition(":")[::2] for line in self.ask("INFO", "cpu").decode().splitlines())
        return {"changes of the arrangement": self.changes + int(fields["arrangement_changes"])}


class MixedCluster(Cluster):
    """Node 2 uses epoll."""

    def spawn(self, name, command, **options):
        super().spawn(name, ["env", "RINGWISE_IO=epoll", *command] if name == 2 else command, **options)


class ReplicatedStore(Store):
    """Clients always use node 1, whichever node leads."""

    name = "dht, 3 nodes"
    load_per_second = 500

    def start(self):
        options = *STORAGE, "--replication-backlog", "1mb", "--election-timeout", "3s"
        self.cluster = MixedCluster(DHT, *options).__enter__()
        self.cluster.folder = self.cluster.folder.rename(self.data)
        self.cluster.key = self.data / "key"
        self.cluster.form()

    def address(self):
        return self.cluster.addresses[1]

    def actions(self):
        return [*super().actions(), Action("transfers of the leadership", self.transfer, is_disruptive=True)]

    def transfer(self):
        self.cluster.transfer(self.cluster.leader() % 3 + 1)

    def crash(self):
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        self.cluster.leader()
        self.cluster.start(leader)
        self.cluster.settle()

    def stop(self):
        for node in self.cluster.members:
            self.cluster.stop(node)

    def roots(self):
        return [process.pid for process in self.cluster.processes.values()]

    def events(self):
        return {}


def checked(reply):
    if reply[:1] in (b"", b"-"):
        raise ConnectionError(reply)
    return decoded(reply)
