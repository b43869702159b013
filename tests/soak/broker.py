"""The library's example `broker`, which stands for servers that are written in ordinary async code."""

import collections
import concurrent.futures
import random
import socket

from support.programs import EXAMPLES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from soak.service import Action, Service

ADDRESS = "127.0.0.1", 7700
CORES, PARTITIONS, SEGMENT_BYTES = 2, 4, 128 * 1024
TOPICS = 8
# Half of these keys are written only at first, so that they must survive every later compaction and restart.
KEYS = 100
PADDING = "x" * 1000
BURST_CLIENTS, BURST_RECORDS = 50, 20


class Connection:
    def __init__(self):
        with socket.create_connection(ADDRESS, WAIT_SECONDS_MAX) as client:
            self.stream = client.makefile("rw")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()

    def ask(self, request):
        print(request, file=self.stream, flush=True)
        reply = self.stream.readline()
        if not reply.endswith("\n") or reply.startswith("ERR"):
            raise ConnectionError(reply)
        return reply.split()

    def read_all(self, topic):
        """Returns the first word of each key's value."""
        found, offset = {}, 0
        while (reply := self.ask(f"READ {topic} {offset}")) != ["END"]:
            offset, found[reply[2]] = int(reply[1]) + 1, reply[3]
        return found


class Broker(Service):
    name = "broker"
    requests_per_second = 200

    def __init__(self, folder):
        super().__init__(folder)
        # For each topic and key: its last acknowledged value, and that of any later record whose reply was lost.
        self.possible = collections.defaultdict(dict)

    def command(self):
        return [EXAMPLES / "broker", "{}:{}".format(*ADDRESS), self.data, CORES, PARTITIONS, SEGMENT_BYTES]

    def await_start(self):
        with until(Connection, "the broker to listen"):
            pass

    def request(self, number):
        index = number if number < KEYS else random.Random(number).randrange(KEYS // 2)
        topic, key = f"topic{index % TOPICS}", f"key{index}"
        with Connection() as connection:
            self.possible[topic].setdefault(key, {None}).add(str(number))
            assert connection.ask(f"PUB {topic} {key} {number} {PADDING}")[0] == "OK"
        self.possible[topic][key] = {str(number)}

    def verify(self):
        with Connection() as connection:
            for topic, keys in self.possible.items():
                found = connection.read_all(topic)
                for key, possible in keys.items():
                    assert found.get(key) in possible, f"a record was lost: {key} is {found.get(key)}, not {possible}"

    def actions(self):
        return [Action("bursts", self.burst)]

    def burst(self):
        def produce(client):
            with Connection() as connection:
                for _ in range(BURST_RECORDS):
                    assert connection.ask(f"PUB burst key{client % 10} {PADDING}")[0] == "OK"

        with concurrent.futures.ThreadPoolExecutor(BURST_CLIENTS) as pool:
            list(pool.map(produce, range(BURST_CLIENTS)))

    def events(self):
        # The segments of a partition are numbered from 0, and only a compaction removes one.
        def removed_segments():
            partitions = (folder for folder in self.data.iterdir() if folder.is_dir())
            return sum(min(int(file.stem) for file in folder.glob("[0-9]*.wal")) for folder in partitions)

        return {"compacted segments": until(removed_segments, "a compaction")}
