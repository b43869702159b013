"""Kills, cuts off and wipes the five nodes of the example `cluster`, while redis-py appends through all of them.

Each node has a network namespace, so the test needs root, iproute2 and iptables. It fails if an acknowledged write is lost
or has moved, a write is applied twice, a read is stale, a node exits, or the cluster does not recover. RINGWISE_SEED
repeats the schedule of the faults, but not the timing of the processes. The simulations cover power cuts.
"""

import collections
import contextlib
import itertools
import os
import random
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from dht.cluster.faults import HOLD_SECONDS_MAX, MACHINES, OVERLAP_SHARE, choose_seed
from support.namespaces import drop_packets, host, inside, network
from support.processes import Process
from support.programs import EXAMPLES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

pytestmark = pytest.mark.usefixtures("own_network")

PORT = 6379
KEYS = [f"key{number}" for number in range(48)]
CLIENTS_PER_NODE = 2
# The pause between two requests of a client, which keeps the load light.
PAUSE_SECONDS = 0.02
# Thirty values of this size before each replaced disk make the long campaign compact its logs, and send snapshots.
FILLER = b"x" * 400_000


def connect(machine):
    """The client must not repeat a request, because only the cluster can tell a repetition from a new write."""
    no_retry = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    return redis.Redis(host(machine), PORT, protocol=2, retry=no_retry, socket_timeout=WAIT_SECONDS_MAX)


def ask(machine, *words):
    """Repeats a request until it succeeds, and returns the reply."""
    with connect(machine) as client:
        what = f"machine {machine} to answer {words[:2]}"
        return until(lambda: [client.execute_command(*words)], what, ignoring=(redis.RedisError,))[0]


class History:
    """Appends unique tokens, and records each reply. The length in a reply shows the exact place of its token."""

    def __init__(self):
        self.lock = threading.Lock()
        self.stopped = threading.Event()
        self.numbers = itertools.count()
        self.sent = collections.defaultdict(set)
        # For each key, the bytes that a reply has placed before each offset.
        self.seen = collections.defaultdict(list)
        self.lengths = collections.Counter()
        self.acknowledged = collections.Counter()

    def request(self, client, machine):
        key = random.choice(KEYS)
        earlier = self.lengths[key]
        if random.random() < 0.2:
            ending = client.get(key) or b""
            length = len(ending)
            assert length >= earlier, f"machine {machine} has returned a stale value of {key}"
        else:
            ending = b"%d," % next(self.numbers)
            self.sent[key].add(ending[:-1])
            length = client.append(key, ending)
            assert length - len(ending) >= earlier, f"machine {machine} has appended to a stale value of {key}"
        with self.lock:
            self.seen[key].append((length, ending))
            self.lengths[key] = max(self.lengths[key], length)
            self.acknowledged[machine] += 1

    def keep_requesting(self, machine):
        with connect(machine) as client:
            while not self.stopped.wait(PAUSE_SECONDS):
                with contextlib.suppress(redis.RedisError):
                    self.request(client, machine)

    @contextlib.contextmanager
    def running(self):
        with ThreadPoolExecutor(CLIENTS_PER_NODE * len(MACHINES)) as pool:
            self.clients = [pool.submit(self.keep_requesting, machine) for machine in [*MACHINES] * CLIENTS_PER_NODE]
            try:
                yield
            finally:
                self.stopped.set()
        for client in self.clients:
            client.result()

    def await_progress(self):
        goals = {machine: self.acknowledged[machine] + 10 for machine in MACHINES}

        def lagging():
            for client in filter(lambda client: client.done(), self.clients):
                client.result()
            return [machine for machine, goal in goals.items() if self.acknowledged[machine] < goal]

        until(lambda: not lagging(), lambda: f"replies from the machines {lagging()}")

    def check(self, key, value):
        tokens = value.split(b",")[:-1]
        assert [token for token, count in collections.Counter(tokens).items() if count > 1] == [], "applied twice"
        assert set(tokens) <= self.sent[key], "never sent"
        assert [(end, text[-50:]) for end, text in self.seen[key] if value[end - len(text) : end] != text] == [], "lost"


class Campaign:
    """Each kind of fault has a method, which causes the fault, waits, and removes the cause."""

    def __init__(self, folder, seed):
        self.folder = folder
        self.random = random.Random(seed)
        self.processes = {}

    def start(self, machine):
        """A node gets another number of cores at each start."""
        cpus = str(self.random.choice([1, 2, 3]))
        variables = {"CLUSTER_KEY": "the key of this test's cluster", "RINGWISE_TEST_CPUS": cpus}
        peers = ",".join(f"{host(each)}:7000" for each in MACHINES)
        words = [f"{host(machine)}:{PORT}", self.folder / str(machine), MACHINES.index(machine), peers]
        command, log = [*inside(machine), EXAMPLES / "cluster", *words], self.folder / f"{machine}.log"
        self.processes[machine] = Process(command, log, env=os.environ | variables)

    def stop(self, machines):
        for machine in machines:
            self.processes[machine].kill()
        for machine in machines:
            assert self.processes[machine].wait() == -signal.SIGKILL, f"machine {machine} had already exited"

    def hold(self):
        time.sleep(self.random.uniform(0, self.random.choice(HOLD_SECONDS_MAX)))

    def kill(self):
        machines = self.random.sample(MACHINES, self.random.choices([1, 2, 5], weights=[6, 3, 1])[0])
        print("kill of", machines)
        self.stop(machines)
        self.hold()
        for machine in machines:
            self.start(machine)

    def partition(self):
        """The clients still reach every node, so they would notice a stale leader."""
        minority = self.random.sample(MACHINES, self.random.choice([1, 2]))
        majority = [machine for machine in MACHINES if machine not in minority]
        inward, outward = dict.fromkeys(minority, majority), dict.fromkeys(majority, minority)
        senders = self.random.choice([inward | outward, inward, outward, {minority[0]: majority[:1]}])
        print("partition", senders)
        for machine, dropped in senders.items():
            drop_packets(machine, dropped)
        time.sleep(1)
        self.hold()
        for machine in senders:
            drop_packets(machine, [])

    def replace_disk(self, filler_count):
        """Half of the replacements are interrupted by a kill."""
        machine = self.random.choice(MACHINES)
        for key in self.random.choices(KEYS, k=filler_count):
            ask(machine, "SET", f"filler of {key}", FILLER)
        print("new disk for", machine)
        self.stop([machine])
        shutil.rmtree(self.folder / str(machine))
        self.start(machine)
        if self.random.random() < 0.5:
            self.hold()
            self.kill()
        ask(machine, "CLUSTER", "SETTLED")


@pytest.mark.parametrize(
    ("kills", "partitions", "disks", "filler_count"),
    [
        pytest.param(3, 1, 1, 0, id="short"),
        pytest.param(100, 40, 20, 30, id="long", marks=[pytest.mark.extended, pytest.mark.timeout(3600)]),
    ],
)
def test_no_write_is_lost_or_applied_twice(tmp_path, kills, partitions, disks, filler_count):
    campaign, history = Campaign(tmp_path, choose_seed(1 if kills < 10 else None)), History()
    faults = [campaign.kill] * kills + [campaign.partition] * partitions
    faults += [lambda: campaign.replace_disk(filler_count)] * disks
    campaign.random.shuffle(faults)
    with network(MACHINES):
        for machine in MACHINES:
            campaign.start(machine)
        with history.running():
            ask(MACHINES[0], "CLUSTER", "SETTLED")
            history.await_progress()
            for fault in faults:
                fault()
                if campaign.random.random() >= OVERLAP_SHARE:
                    history.await_progress()
            history.await_progress()
        for key, machine in zip(KEYS, itertools.cycle(MACHINES)):
            history.check(key, ask(machine, "GET", key) or b"")
        campaign.stop(MACHINES)
    print(f"{sum(map(len, history.sent.values()))} appends sent, {history.acknowledged.total()} requests answered")
    assert not any("panicked" in log.read_text() for log in tmp_path.glob("*.log"))
