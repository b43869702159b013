"""Starts each program as a server, and reads its metrics."""

import contextlib
import re
import tempfile

from support.programs import PROGRAMS

from released.programs import request, serving

COMMANDS = {
    "dht": "serve --port 0",
    "balancer": "serve --port 0 --admin-port 0",
    "faas": "serve --port 0 --store memory",
    "scheduler": "up --port 0",
    "waves": "up --port 0",
}


@contextlib.contextmanager
def ports_of(program):
    command = [PROGRAMS / program, *COMMANDS[program].split()]
    with tempfile.TemporaryDirectory() as folder, serving(*command, cwd=folder) as ready:
        # Of a range or list of ports, the first is used.
        yield {name: found[0] for name, value in ready.items() if (found := re.match(r".*?:\d+", value))}


def metrics(address):
    """Returns the type of each metric, followed by the names of its labels."""
    text = request(address, "GET", "/metrics").text
    found = {name: [kind] for name, kind in re.findall(r"^# TYPE (\S+) (\w+)$", text, re.MULTILINE)}
    for name, labels in re.findall(r"^(\w+){(.*)} ", text, re.MULTILINE):
        if name in found:
            found[name] += [label for label in re.findall(r'(\w+)="', labels) if label not in found[name]]
    return {name: " ".join(words) for name, words in found.items()}
