"""Mounts small file systems that a test can fill or break. This needs root, mount, losetup and the mkfs of each file system."""

import contextlib
import fcntl
import os
import pathlib
import struct
import subprocess
import tempfile

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

# The ioctl that stops a file system at once, and its flag for dropping whatever is not on the disk yet.
FS_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2


def command(*words):
    done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stderr.strip()}"
    return done.stdout.strip()


@contextlib.contextmanager
def memory_disk(size):
    """Mounts a tmpfs of that size, and yields its directory."""
    place = pathlib.Path(tempfile.mkdtemp(prefix="ringwise-full-"))
    command("mount", "-t", "tmpfs", "-o", f"size={size}", "ringwise-test", str(place))
    try:
        yield place
    finally:
        command("umount", str(place))
        place.rmdir()


@contextlib.contextmanager
def loop_disk(megabytes, kind="ext4"):
    """Mounts a file system on a loop device, and yields its directory and the device."""
    place = pathlib.Path(tempfile.mkdtemp(prefix="ringwise-loop-"))
    image = place.with_suffix(".image")
    image.write_bytes(b"")
    os.truncate(image, megabytes << 20)
    command(f"mkfs.{kind}", "-q", str(image))
    device = command("losetup", "--find", "--show", str(image))
    try:
        command("mount", *["-o", "errors=remount-ro"] * (kind == "ext4"), device, str(place))
        try:
            yield place, device
        finally:
            command("umount", "--lazy", str(place))
    finally:
        command("losetup", "--detach", device)
        image.unlink()
        place.rmdir()


def cut_power(place, device, kill):
    """Drops what the file system has not written to the device, calls `kill` to end its users, and mounts it again."""
    descriptor = os.open(place, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
    finally:
        os.close(descriptor)
    kill()
    # The kernel closes the files of an io_uring a little later than the process ends.
    unmount = ["umount", place]
    until(lambda: subprocess.run(unmount, check=False, timeout=WAIT_SECONDS_MAX).returncode == 0, "an unused disk")
    command("mount", device, str(place))
