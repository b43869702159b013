"""Measures the memory of a server."""

import re
from pathlib import Path

MIB = 1 << 20


def peak_mib(process):
    """Returns the highest resident memory of a process so far, without its mapped files."""
    sizes = dict(re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{process.pid}/status").read_text()))
    return (int(sizes["VmHWM"]) - int(sizes["RssFile"])) // 1024
