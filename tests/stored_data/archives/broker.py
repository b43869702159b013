"""The directory of the library's example `broker`. The facts have the offset and the value of each key, by topic."""

from library.broker import connect, start
from support.ports import claim
from support.waiting import until

TOPICS = [f"topic{number}" for number in range(8)]
# Each topic gets this many records for a few keys, which fills several of the broker's tiny segments.
RECORDS = 100
KEYS = 7


def publish(ask, records, topic, key, value):
    status, offset = ask(f"PUB {topic} {key} {value}").split(" ", 1)
    assert status == "OK", offset
    records[topic][key] = [int(offset), value]


def read_topic(ask, topic):
    found, offset = {}, -1
    while (reply := ask(f"READ {topic} {offset + 1}")) != "END":
        _, number, key, value = reply.split(" ", 3)
        offset = int(number)
        found[key] = [offset, value]
    return found


def write(folder):
    """The first record of each topic is never replaced, so a compaction has to copy it."""
    port = claim()
    records = {topic: {} for topic in TOPICS}
    with start(port, folder), connect(port) as ask:
        for topic in TOPICS:
            publish(ask, records, topic, "first", f"the start of {topic}")
            for number in range(RECORDS):
                publish(ask, records, topic, f"key{number % KEYS}", f"{number} {'x' * 3 * number}")
        until(lambda: any(not (each / "00000000.wal").exists() for each in folder.glob("*/")), "a compaction")
    return {"records": records}


def read(where, facts):
    """Checks all records, adds one to each topic, and checks them again after a kill and with fewer cores."""
    port, records = claim(), facts["records"]
    for cores in (2, 1):
        with start(port, where, cores), connect(port) as ask:
            if wrong := [topic for topic in records if read_topic(ask, topic) != records[topic]]:
                return wrong
            for topic in records:
                publish(ask, records, topic, "key0", f"written with {cores} cores")
    return []


ARCHIVES = {"broker": (write, read)}
