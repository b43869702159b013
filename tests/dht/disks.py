"""Mounts small file systems that a test can fill or break. This needs root, mount, losetup and mkfs.ext4."""

import contextlib
import os
import pathlib
import subprocess
import tempfile

from support.timeouts import WAIT_SECONDS_MAX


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
def loop_disk(megabytes):
    """Mounts an ext4 on a loop device, and yields its directory and the device."""
    place = pathlib.Path(tempfile.mkdtemp(prefix="ringwise-loop-"))
    image = place.with_suffix(".image")
    image.write_bytes(b"")
    os.truncate(image, megabytes << 20)
    command("mkfs.ext4", "-q", "-F", str(image))
    device = command("losetup", "--find", "--show", str(image))
    try:
        command("mount", "-o", "errors=remount-ro", device, str(place))
        try:
            yield place, device
        finally:
            command("umount", "--lazy", str(place))
    finally:
        command("losetup", "--detach", device)
        image.unlink()
        place.rmdir()
