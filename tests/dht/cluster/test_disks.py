"""Tests replicated nodes whose disks hang, or are restored from old copies.

replicated_disks.py DHT

The script freezes a file system of its own on a loop device, so it needs root.
"""

import contextlib
import json
import shutil
import subprocess

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.ports import address
from support.waiting import until

from dht.cluster.members import Machine, run_all
from dht.disks import loop_disk


def is_written(machine, name, key):
    client = redis.Redis(*address(machine.addresses[name]), socket_timeout=2, retry=Retry(NoBackoff(), 0))
    with contextlib.suppress(redis.RedisError):
        return client.set(key, 1)
    return False


@contextlib.contextmanager
def frozen_node_a(machine, leader):
    """Starts three nodes, and freezes the disk of node a."""
    with loop_disk(64) as (disk, _):
        (machine.folder / "a").symlink_to(disk)
        machine.start_three()
        machine.expect_data(leader)
        subprocess.run(["fsfreeze", "--freeze", disk], check=True)
        try:
            yield
        finally:
            subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)
        machine.expect_members("b", "a", "c")
        machine.expect_data("a")
        machine.kill("a")


def a_leader_with_a_hung_disk_is_replaced(machine: Machine) -> None:
    with frozen_node_a(machine, "a"):
        until(lambda: is_written(machine, "b", "after"), "a write to succeed")
        until(
            lambda: "cannot survive a failure now" in machine.cluster("b", "status"), "the status to show the failure"
        )


def a_leader_that_blocks_while_creating_a_file_is_replaced(machine: Machine) -> None:
    with frozen_node_a(machine, "a"):
        machine.client("a").connection_pool.get_connection().send_command("BGSAVE")
        until(lambda: is_written(machine, "b", "after"), "a write to succeed")


def an_idle_follower_reports_its_hung_disk(machine: Machine) -> None:
    with frozen_node_a(machine, "b"):
        until(lambda: "disk hangs" in machine.cluster("b", "status"), "the status to show the hung disk")
        assert "cannot survive a failure now" in machine.cluster("b", "status")


def a_restored_majority_is_reported_and_the_newer_data_can_be_kept(machine: Machine) -> None:
    def restart(names):
        for name in names:
            machine.start(name)

    machine.start_three()
    for name in "ab":
        machine.kill(name)
        shutil.copytree(machine.folder / name, machine.folder / f"old-{name}")
    restart("ab")
    machine.expect_members("a", "b", "c")
    machine.expect_data("c")
    until(lambda: is_written(machine, "c", "day") and is_written(machine, "c", "later"), "two writes")
    for name in "abc":
        machine.kill(name)
    for name in "ab":
        shutil.rmtree(machine.folder / name)
        (machine.folder / f"old-{name}").rename(machine.folder / name)
    restart("ab")
    until(lambda: is_written(machine, "a", "restored"), "the restored nodes to serve")
    # The nodes must still know their history after a snapshot has replaced their logs.
    for name in "ab":
        machine.client(name).save()
    for name in "ab":
        machine.kill(name)
    restart("abc")
    until(lambda: is_written(machine, "a", "restored"), "the restored nodes to serve again")
    until(lambda: "DIVERGED" in machine.cluster("a", "status"), "the status to show the divergence")
    assert not json.loads(machine.cluster("a", "status --json"))["healthy"]
    for name in "ab":
        machine.kill(name)
    assert "restored" in machine.run("export a")
    machine.cluster("c", "recover --accept-data-loss")
    assert machine.client("c").mget("day", "restored") == [b"1", None]


TESTS = [
    a_leader_with_a_hung_disk_is_replaced,
    a_leader_that_blocks_while_creating_a_file_is_replaced,
    an_idle_follower_reports_its_hung_disk,
    a_restored_majority_is_reported_and_the_newer_data_can_be_kept,
]

if __name__ == "__main__":
    root_or_skip("mounts and freezes a file system")
    run_all(TESTS)
