"""A real disk that fills, and one that turns read-only: what the hash table says, that reads go on, that a full disk
heals when there is room, and that what was acknowledged is there afterwards.

Mounts a tmpfs and an ext4 on a loop device, and so needs root, without which it is skipped, and mount.
"""

import re
import shutil
import subprocess

import pytest
import redis

from dht.disks import command, loop_disk, memory_disk
from dht.server import Server
from support.programs import DHT
from support.resp import Error, Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

# A mount namespace that a parallel test creates would inherit our mounts. The aborted ext4 would then outlive its
# unmount, and would still be read-only when it is mounted again.
pytestmark = pytest.mark.usefixtures("own_network")

VALUE = b"v" * 20_000


class Client:
    """One connection; an error is an answer as any other."""

    def __init__(self, address):
        self.wire = Wire(address)

    def ask(self, *words):
        return decoded(self.wire.ask(*words))


def said(client, *words):
    """What the server says, as text."""
    answer = client.ask(*words)
    return answer.decode() if isinstance(answer, bytes) else answer


def fill(client, name):
    """Writes until it is refused; how many were acknowledged, and the refusal."""
    for number in range(100_000):
        answer = client.ask("SET", f"{name}{number}", VALUE)
        if isinstance(answer, Error):
            return number, answer.decode()
        assert answer == b"OK", answer
    raise AssertionError("it never fills")


def kept(client, name, count):
    for number in range(count):
        assert client.ask("GET", f"{name}{number}") == VALUE, f"{name}{number} was acknowledged and is gone"


def health(server):
    """Returns the first word of the reply to PING, and the statuses of /readyz and /healthz."""
    return said(Client(server.resp), "PING").split()[0], server.get("/readyz")[0], server.get("/healthz")[0]


@pytest.mark.parametrize("durability", ["sync", "write", "batch"])
def test_a_full_disk_refuses_writes_answers_reads_and_heals(durability):
    with memory_disk("24m") as place:
        options = ["--data", str(place / "data"), "--durability", durability]
        options += ["--log-segment", "1mb", "--snapshot-after", "0"]
        ballast = place / "ballast"
        with Server(*options) as server:
            client = Client(server.resp)
            client.ask("SET", "first", "1")
            ballast.write_bytes(b"x" * (8 << 20))
            count, refusal = fill(client, "key")
            assert refusal.startswith("MISCONF the disk is full: writes are refused until there is room"), refusal
            assert client.ask("GET", "first") == b"1", "reads go on"
            assert client.ask("GET", "key0") == VALUE, "reads go on"
            told = client.ask("INFO", "persistence").decode()
            assert "aof_last_write_status:err" in told, told
            assert said(client, "SAVE").startswith("MISCONF"), "there is no room for a snapshot either"
            assert health(server) == ("MISCONF", 503, 200)
            ballast.unlink()
            until(lambda: health(server) == ("PONG", 200, 200), "the probes to pass without a further write")
            until(lambda: client.ask("SET", "after", "1") == b"OK", "a write")
            until(lambda: b"aof_last_write_status:ok" in client.ask("INFO", "persistence"), "the status")
        with Server(*options) as server:
            client = Client(server.resp)
            assert client.ask("GET", "after") == b"1"
            # Under batch too: what was answered before the disk was full waited for room.
            kept(client, "key", count)


def test_a_snapshot_without_room_is_given_up_and_the_log_goes_on():
    with memory_disk("24m") as place:
        options = ["--data", str(place / "data"), "--durability", "sync"]
        options += ["--log-segment", "256kb", "--snapshot-after", "0"]
        with Server(*options) as server:
            client = Client(server.resp)
            for number in range(400):
                client.ask("SET", f"key{number}", VALUE)
            free = shutil.disk_usage(place).free
            ballast = place / "ballast"
            ballast.write_bytes(b"x" * (free - (3 << 20)))
            refusal = said(client, "SAVE")
            assert refusal.startswith("ERR there is no room on the disk for a snapshot"), refusal
            told = client.ask("INFO", "persistence").decode()
            assert "rdb_last_bgsave_status:err" in told, told
            assert client.ask("SET", "more", "1") == b"OK", "the log has room"
            assert health(server) == ("PONG", 200, 200)
            ballast.unlink()
            assert client.ask("SAVE") == b"OK"
        with Server(*options) as server:
            client = Client(server.resp)
            kept(client, "key", 400)
            assert client.ask("GET", "more") == b"1"


@pytest.mark.parametrize(("durability", "exit_status"), [("sync", 0), ("write", 6)])
def test_a_disk_that_turns_read_only_refuses_writes_for_good_and_reads_go_on(durability, exit_status):
    with loop_disk(64) as (place, device):
        options = ["--data", str(place / "data"), "--durability", durability, "--log-segment", "1mb"]
        server = Server(*options).start()
        with server.process.stdout:
            client = Client(server.resp)
            for number in range(50):
                client.ask("SET", f"key{number}", VALUE)
            assert client.ask("WAITAOF", "1", "0", "0") == [1, 0]
            # What the kernel does when the disk fails under its journal.
            command("mount", "-o", "remount,abort", str(place))
            refusal = until(lambda: isinstance(answer := client.ask("SET", "late", VALUE), Error) and answer, "a refusal")
            assert refusal.startswith(b"MISCONF the disk failed: writes are refused until a restart"), refusal
            assert client.ask("GET", "key7") == VALUE, "reads go on"
            assert isinstance(client.ask("SET", "late", "1"), Error), "it stays so"
            assert isinstance(client.ask("SAVE"), Error)
            assert health(server) == ("MISCONF", 503, 503)
            assert "key49" in command(str(DHT), "export", server.keys["resp"]), "the data can be rescued"
            server.process.terminate()
            assert server.process.wait(WAIT_SECONDS_MAX) == exit_status
        command("umount", str(place))
        command("mount", device, str(place))
        with Server(*options) as server:
            client = Client(server.resp)
            kept(client, "key", 50)
            assert client.ask("SET", "late", "1") == b"OK"


def test_a_frozen_disk_is_reported_and_delays_only_writes():
    options = ["--durability", "batch", "--log-segment", "1mb"]
    with loop_disk(64) as (place, _), Server("--data", place / "data", *options) as server:
        reader, writer = redis.Redis(*server.resp), Wire(server.resp)
        # A core creates its files itself, so it would block if it still had to prepare the spare segment.
        until(lambda: sum(file.stat().st_size for file in place.rglob("core-0-*.log")) == 2 << 20, "the spare segment")
        command("fsfreeze", "--freeze", str(place))
        try:
            reader.set("key", "early")
            until(lambda: reader.info("persistence")["log_current_sync_us"] > 2_500_000, "a long sync")
            writer.send(b"SET key late\r\n")
            until(lambda: "the disk is slow" in server.log(), "a warning")
            assert reader.info("persistence")["log_slow_syncs"] == 1
            assert re.search(r"^reactor_log_current_sync_seconds\S* [0.]*[1-9]", server.get("/metrics")[1], re.MULTILINE)
            assert health(server) == ("PONG", 200, 200)
            assert reader.get("key") == b"early"
        finally:
            command("fsfreeze", "--unfreeze", str(place))
        assert decoded(writer.reply()) == b"OK"
        until(lambda: reader.info("persistence")["log_current_sync_us"] == 0, "the end of the sync")
        assert server.log().count("the disk is slow") == 1


def test_a_start_on_a_read_only_disk_says_so():
    with loop_disk(64) as (place, device):
        with Server("--data", str(place / "data"), "--durability", "sync", "--log-segment", "1mb") as server:
            Client(server.resp).ask("SET", "key", "1")
        command("mount", "-o", "remount,ro", str(place))
        for words in [["serve", "--port", "0", "--durability", "sync", "--data"], ["check"], ["export"]]:
            ended = subprocess.run([DHT, *words, str(place / "data")], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
            if words[0] == "serve":
                assert ended.returncode == 5, ended
                assert "Read-only file system" in ended.stderr, ended.stderr
            else:
                assert ended.returncode == 0, f"{words}: {ended.stderr}"
