"""Samples the call stacks of our program with perf while one benchmark (a `Row`) runs."""

import functools
import re
import subprocess
from collections import Counter
from typing import Any

from benchmarks.clients import finish, output_of, start_client
from benchmarks.flame import Frame, Stacks
from benchmarks.loads import fill
from benchmarks.setups import Row
from benchmarks.testbed import CPUS, Server, Testbed
from benchmarks.tools import Unusable

# The sampling frequency is a prime number, so that the samples do not fall into step with the server's periodic work.
RECORD = "record -e cpu-clock -F 2999 -g --no-buildid --no-buildid-cache --no-bpf-event"
KERNEL_ADDRESS_MIN = 1 << 63
LARGEST_COUNT = 6
PERMISSION_ADVICE = "Run this as root, or run `sudo sysctl kernel.perf_event_paranoid=1 kernel.kptr_restrict=0`."


@functools.cache
def plain_name(symbol: str) -> str:
    """Removes the generic arguments from a function's name, so that the name is short and its instances count as one.

    The semicolon of an array type becomes a comma, because semicolons separate the frames of a folded stack.
    """
    name = ""
    depth = 0
    # The arrow of a function type is not a closing bracket.
    for character in symbol.replace("->", "→").replace("::<", "<").replace(";", ","):
        if character == "<" and (depth or name[-1:].isalnum()):
            depth += 1
        elif not depth:
            name += character
        elif character == ">":
            depth -= 1
    return name


def parse(script: str) -> Stacks:
    """Parses the output of `perf script -F ip,sym`, which has a paragraph for each sample."""
    stacks: Stacks = Counter()
    for paragraph in script.split("\n\n"):
        if lines := re.findall(r"(?m)^\s*([0-9a-f]+) (.+)$", paragraph):
            frames = (Frame(int(ip, 16) >= KERNEL_ADDRESS_MIN, plain_name(name)) for ip, name in reversed(lines))
            stacks[tuple(frames)] += 1
    return stacks


def sample(bed: Testbed, server: Server, row: Row) -> Stacks:
    """Runs the load of `row` under perf, and returns the sampled call stacks.

    The samples include connecting and warming up, but not the initial writes that fill the server with keys.
    """
    if "loadgen" in row.tools.split():
        bed.call(fill, server)
    data = bed.folder / f"{row.name}.perf"
    pids = ",".join(map(str, server.pids()))
    # The shell command synchronizes this script with perf. perf starts the shell only after attaching to the server, so
    # the line from `echo` shows that sampling has begun. Closing the shell's input ends `cat`, and perf then stops.
    command = [bed.tools["perf"], *RECORD.split(), "-o", data, "-p", pids, "--", "sh", "-c", "echo; exec cat"]
    perf = bed.spawn(command, CPUS, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    if not output_of(perf).readline():
        raise Unusable(f"{perf.logged()}perf cannot sample the server. {PERMISSION_ADVICE}")
    bed.call(row.load, server)
    finish(perf)
    script, _ = finish(start_client(bed, [bed.tools["perf"], "script", "-i", data, "-F", "ip,sym", "--no-inline"]))
    stacks = parse(script)
    # Without permission to sample the kernel, perf silently samples only user space.
    if not any(stack[-1].is_kernel for stack in stacks):
        raise Unusable(f"perf has recorded no samples in the kernel. {PERMISSION_ADVICE}")
    return stacks


def summarize(stacks: Stacks) -> dict[str, Any]:
    """Returns the measured fields of `results.Profile`."""
    total = stacks.total()
    leaves: Counter[Frame] = Counter()
    for stack, count in stacks.items():
        leaves[stack[-1]] += count

    def largest(is_kernel: bool) -> list[tuple[str, float]]:
        ranked = [(frame.name, count) for frame, count in leaves.most_common() if frame.is_kernel == is_kernel]
        return [(name, round(count / total, 3)) for name, count in ranked[:LARGEST_COUNT]]

    kernel = sum(count for frame, count in leaves.items() if frame.is_kernel)
    sending = sum(count for stack, count in stacks.items() if Frame(True, "tcp_sendmsg") in stack)
    return {
        "sample_count": total,
        "kernel": round(kernel / total, 3),
        "sending": round(sending / total, 3),
        "kernel_functions": largest(True),
        "user_functions": largest(False),
    }
