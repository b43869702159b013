"""Tests replicated nodes whose disks hang, or are restored from old copies.

A disk that hangs is a frozen file system on a loop device, so these tests need root.
"""

import contextlib
import json
import shutil

import pytest
from support.processes import scope
from support.waiting import until

from dht.disks import command, loop_disk, memory_disk

NO_TOLERANCE = "cannot survive a failure now"


@contextlib.contextmanager
def frozen_node_a(nodes, leader):
    """Starts three nodes, and freezes the disk of node a."""
    with loop_disk(64) as (disk, _):
        nodes.data("a").symlink_to(disk)
        nodes.form_with_data()
        nodes.expect_data(leader)
        command("fsfreeze", "--freeze", str(disk))
        try:
            yield
        finally:
            command("fsfreeze", "--unfreeze", str(disk))
        nodes.expect_members(*"bac")
        nodes.expect_data("a")
        nodes.kill("a")


def await_status(nodes, name, text):
    until(lambda: text in nodes.administer(name, "status"), f"the status to show {text!r}")


@pytest.mark.root
def test_ping_fails_on_every_node_while_full_disks_stop_the_writes(nodes):
    def pings():
        with contextlib.ExitStack() as stack:
            return {stack.enter_context(nodes.connect(name)).ask("PING").split()[0] for name in "abc"}

    def is_refused():
        with contextlib.suppress(OSError), (disk / "ballast").open("ab") as ballast:
            ballast.write(bytes(16 << 20))
        with contextlib.suppress(OSError), nodes.connect("a") as wire:
            # A write that has met the full disks gets no reply until they have room.
            wire.socket.settimeout(0.3)
            wire.ask("SET", "filler", bytes(500_000))
        return pings() == {b"-MISCONF"}

    with memory_disk("16m") as disk, scope():
        for name in "bc":
            (disk / name).mkdir()
            nodes.data(name).symlink_to(disk / name)
        nodes.form_with_data()
        until(is_refused, "PING to fail")
        (disk / "ballast").unlink()
        until(lambda: pings() == {b"+PONG"}, "PING to pass")


@pytest.mark.root
def test_a_leader_with_a_hung_disk_is_replaced(nodes):
    with frozen_node_a(nodes, "a"):
        nodes.write("b", "after")
        await_status(nodes, "b", NO_TOLERANCE)


@pytest.mark.root
def test_a_leader_that_blocks_while_creating_a_file_is_replaced(nodes):
    with frozen_node_a(nodes, "a"), nodes.connect("a") as wire:
        wire.send(b"BGSAVE\r\n")
        nodes.write("b", "after")


@pytest.mark.root
def test_an_idle_follower_reports_its_hung_disk(nodes):
    with frozen_node_a(nodes, "b"):
        await_status(nodes, "b", "disk hangs")
        assert NO_TOLERANCE in nodes.administer("b", "status")


def test_a_restored_majority_is_reported_and_the_newer_data_can_be_kept(nodes):
    def restart(names):
        for name in names:
            nodes.add(name, None)

    nodes.form_with_data()
    for name in "ab":
        nodes.kill(name)
        shutil.copytree(nodes.data(name), nodes.folder / f"old-{name}")
    restart("ab")
    nodes.expect_members(*"abc")
    nodes.expect_data("c")
    for key in ("day", "later"):
        nodes.write("c", key)
    for name in "abc":
        nodes.kill(name)
    for name in "ab":
        shutil.rmtree(nodes.data(name))
        (nodes.folder / f"old-{name}").rename(nodes.data(name))
    restart("ab")
    # The second write tells the follower that the first one is committed. A follower that did not know could side with node c.
    for _ in range(2):
        nodes.write("a", "restored")
    # The nodes must still know their history after a snapshot has replaced their logs.
    for name in "ab":
        assert nodes.request(name, "SAVE") == b"OK"
    for name in "ab":
        nodes.kill(name)
    restart("abc")
    nodes.write("a", "restored")
    await_status(nodes, "a", "DIVERGED")
    assert not json.loads(nodes.administer("a", "status --json"))["healthy"]
    for name in "ab":
        nodes.kill(name)
    assert b"restored" in nodes.run("export", nodes.data("a")).stdout
    until(lambda: nodes.status("c")["leader"] is None, "node c to notice that the leader is gone")
    nodes.administer("c", "recover --accept-data-loss")
    assert nodes.request("c", "MGET", "day", "restored") == [b"1", None]
