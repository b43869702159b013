"""Runs the library's example `broker` as a real process. RINGWISE_KILLS=200 runs the long form of the kills."""

import contextlib
import itertools
import os
import random
import resource
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.ports import claim
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from library.broker import PARTITIONS, SEGMENT_BYTES, connect, launch, start

KILLS = int(os.environ.get("RINGWISE_KILLS", "6"))
PRODUCERS = 8


@pytest.fixture(autouse=True, params=["default", "epoll"])
def driver(request, monkeypatch):
    if request.param == "epoll":
        monkeypatch.setenv("RINGWISE_IO", "epoll")


def refusal(directory, **options):
    broker = launch(claim(), directory, **options)
    assert broker.wait(WAIT_SECONDS_MAX) != 0
    return broker.logged()


def await_signal_handler(port):
    """Core 0 handles SIGTERM only just after its `listening` line. A reply from its partitions proves that it does."""
    with connect(port) as ask:
        for number in range(32):
            assert ask(f"READ unused{number} 0") == "END"


class Producer:
    """Publishes to its own topic, and remembers the offset and the value that each key must have."""

    def __init__(self, number):
        self.topic = f"topic{number}"
        self.random = random.Random(number)
        self.records = {}
        self.unanswered = (None, None)
        self.sent = 0
        self.acknowledged = 0

    def publish_until_disconnected(self, port):
        with contextlib.suppress(ConnectionError), connect(port) as ask:
            while True:
                self.sent += 1
                # Most records replace another one. The others stay, so that no later record can hide their loss.
                stays = self.random.randrange(32) == 0
                key = str(self.sent if stays else self.sent % 2)
                value = f"{self.sent} {'x' * self.random.randrange(20 if stays else 1000)}"
                self.unanswered = (key, value)
                status, offset = ask(f"PUB {self.topic} {key} {value}").split(" ", 1)
                assert status == "OK", offset
                self.records[key] = (int(offset), value)
                self.acknowledged += 1

    def check(self, port):
        found = {}
        offset = -1
        with connect(port) as ask:
            while (reply := ask(f"READ {self.topic} {offset + 1}")) != "END":
                _, number, key, value = reply.split(" ", 3)
                offset = int(number)
                found[key] = (offset, value)
        key, value = self.unanswered
        if key in found and found[key][1] == value:
            self.records[key] = found[key]
        assert found == self.records


@contextlib.contextmanager
def load(port, producers):
    """Yields after a random number of acknowledgements, with requests under way. The block must end the broker."""

    def acknowledged():
        return sum(producer.acknowledged for producer in producers)

    goal = acknowledged() + random.randrange(50, 300)
    pool = ThreadPoolExecutor(len(producers))
    runs = [pool.submit(producer.publish_until_disconnected, port) for producer in producers]
    pool.shutdown(wait=False)
    until(lambda: acknowledged() >= goal or any(run.done() for run in runs), "the load")
    yield
    for run in runs:
        run.result(WAIT_SECONDS_MAX)
    assert acknowledged() >= goal


@pytest.mark.timeout(400 + 5 * KILLS)
def test_kills_lose_no_acknowledged_record(tmp_path):
    port = claim()
    producers = [Producer(number) for number in range(PRODUCERS)]
    for cores in itertools.islice(itertools.cycle([1, 2, 4]), KILLS + 1):
        with start(port, tmp_path, cores) as broker:
            for producer in producers:
                producer.check(port)
            with load(port, producers):
                broker.kill_tree()
            assert "cannot" not in broker.logged()
    numbers = [int(path.stem) for path in tmp_path.glob("*/0*.wal")]
    acknowledged = sum(producer.acknowledged for producer in producers)
    print(f"{KILLS} kills, {acknowledged} acknowledged records, {len(numbers)} segments up to number {max(numbers)}")
    assert len(list(tmp_path.glob("*/00000000.wal"))) < PARTITIONS, "no compaction has run"


def test_a_stop_under_load_succeeds_and_loses_nothing(tmp_path):
    port = claim()
    producers = [Producer(number) for number in range(PRODUCERS)]
    broker = start(port, tmp_path)
    await_signal_handler(port)
    with connect(port) as idle, load(port, producers):
        assert idle("READ nothing 0") == "END"
        stop(broker)
    assert broker.logged() == f"listening at 127.0.0.1:{port}\n"
    start(port, tmp_path)
    for producer in producers:
        producer.check(port)


def test_a_directory_is_refused_while_in_use_and_with_other_partitions(tmp_path):
    with start(claim(), tmp_path):
        assert "another broker" in refusal(tmp_path)
    assert f"has {PARTITIONS} partitions" in refusal(tmp_path, partitions=PARTITIONS + 1)
    start(claim(), tmp_path)


def test_bad_lines_get_errors_and_harm_nobody(tmp_path):
    port = claim()
    start(port, tmp_path)
    with connect(port) as good, connect(port) as bad:
        assert bad("PUB topic key \xff").startswith("ERR ")
        assert bad("\0").startswith("ERR ")
        assert bad("PUB topic key " + "x" * 5_000_000).startswith("ERR ")
        assert good("PUB topic key " + "x" * 60_000) == "OK 0"
        assert good("READ topic 0") == "RECORD 0 key " + "x" * 60_000


def test_clients_that_use_up_the_descriptors_do_not_stop_the_writes(tmp_path):
    port = claim()
    broker = start(port, tmp_path, cores=1)
    resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (100, 100))
    with connect(port) as ask, contextlib.ExitStack() as others:
        assert ask("READ topic 0") == "END"
        for _ in range(100):
            others.enter_context(connect(port))
        until(lambda: "cannot accept" in broker.logged(), "the limit")
        for offset in range(5):
            assert ask("PUB topic key " + "x" * SEGMENT_BYTES) == f"OK {offset}"


def test_a_stop_disconnects_a_client_with_further_requests(tmp_path):
    port = claim()
    broker = start(port, tmp_path)
    await_signal_handler(port)
    with socket.create_connection(("127.0.0.1", port), WAIT_SECONDS_MAX) as client:
        client.sendall(b"PUB topic key value\n" * 3000)
        assert client.recv(3) == b"OK "
        stop(broker)
        with contextlib.suppress(ConnectionError), client.makefile("rb") as replies:
            assert not any(reply.startswith(b"ERR") for reply in replies)
