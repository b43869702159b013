"""Generates the pages in docs/reference.

The options come from each program's `manual` subcommand, the metrics from `/metrics`, and the commands from `COMMAND`.
Two parts of the pages are written by hand and are preserved: the text above the MADE marker, and the last column of the
metrics tables.
"""

from __future__ import annotations

import dataclasses
import functools
import os
import pathlib
import re
import tempfile
import urllib.request

from common.serving import serving
from dht.server import Server
from support.certificates import Authority
from support.programs import ROOT
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from docs import options

DOCS = ROOT / "docs/reference"
AGAIN = "target/python/bin/python3 tests/docs/write_reference.py"
MADE = f"<!-- made by {AGAIN} -->\n"
METRICS = "| metric | type | meaning | when to worry |\n|---|---|---|---|\n"
COMMANDS = "| command | access | description |\n|---|---|---|\n"
# The headings of the groups that `COMMAND DOCS` reports, in the order of the page.
GROUPS = {
    "string": "Strings and counters",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLogs",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "geo": "Geospatial indexes",
    "stream": "Streams",
    "generic": "Keys and expiry",
    "transactions": "Transactions",
    "connection": "Connections",
    "server": "Server",
    "cluster": "Cluster",
    "scripting": "Scripting",
    "pubsub": "Pub/sub",
}
ACCESS = {b"readonly": "read", b"write": "write", b"admin": "admin"}
# The balancer exports some metrics only if its configuration file has an [app.NAME] section.
APPS = 'state-directory = "state"\n[app.demo]\nreplica-command = "python3 -m http.server {port} --bind {host}"\n'
CERTIFICATE = Authority().issue("server")


@dataclasses.dataclass
class Serving:
    """How to start a program and read its metrics.

    `ports` lists the fields of the READY line that hold the addresses of `/metrics`. Some metrics appear only a while
    after startup, and `last` names the latest of them. Once that metric is present, the list of metrics is complete.
    """

    program: str
    words: str
    ports: list[str]
    last: str


STARTED = [
    Serving("dht", "serve --port 0", ["metrics"], "ringwise_dht_keys"),
    # Run the balancer on one core, because the order of its metrics would otherwise depend on which core gets the
    # request.
    Serving(
        "balancer",
        f"serve --port 0 --admin-port 0 --config apps.toml --cores {min(os.sched_getaffinity(0))}",
        ["admin"],
        "balancer_app_request_seconds",
    ),
    Serving("faas", "serve --port 0 --store memory", ["http"], "faas_functions"),
    Serving("scheduler", "up --port 0", ["nodes", "client"], "scheduler_client_requests"),
    Serving("waves", "up --port 0", ["http"], "waves_units"),
]
REPLICATED = Serving("dht", "serve --port 0 --data data --key-file key", ["metrics"], "ringwise_dht_shard_slots")


def metrics() -> str:
    """Returns one table for each set of programs that share metrics."""
    worries = dict(re.findall(r"^\| (`.*?`) \|.*\| (.*?) ?\|$", page("metrics").read_text(), re.MULTILINE))
    owners: dict[str, list[str]] = {}
    for started in STARTED:
        for row in described(exported(started)):
            owners.setdefault(row, []).append(started.program)
    tables: dict[tuple[str, ...], str] = {}
    for row, programs in owners.items():
        worry = worries.get(row.split(" |")[0], "")
        key = tuple(programs)
        tables[key] = tables.get(key, METRICS) + f"| {row} | {worry} |\n"
    replicated = [row for row in described(exported(REPLICATED)) if row not in owners]
    lines = (f"| {row} | {worries.get(row.split(' |')[0], '')} |\n" for row in replicated)
    tables["dht with replication",] = METRICS + "".join(lines)
    return "\n".join(f"## {heading(programs)}\n\n{tables[programs]}" for programs in sorted(tables, key=len))


def heading(programs: tuple[str, ...]) -> str:
    return "All programs" if len(programs) == len(STARTED) else ", ".join(programs)


def exported(started: Serving) -> str:
    """Starts the program and returns its `/metrics` page, once all metrics have appeared."""
    # Enable TLS, because the metric for the certificate's expiry exists only if there is a certificate.
    words = [*started.words.split(), "--tls-port", "0", *CERTIFICATE.server_options()]
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "apps.toml").write_text(APPS)
        with serving(started.program, *words, folder=folder) as keys:

            def complete_page() -> str:
                if started.program == "balancer":
                    # Some metrics of an application appear only after its first request.
                    urllib.request.urlopen(f"http://{keys['http']}/", timeout=WAIT_SECONDS_MAX).close()
                text = "".join(answer(keys[port]) for port in started.ports)
                return text if f"\n{started.last}{{" in text else ""

            return until(complete_page, f"{started.program} to export {started.last}")


def answer(address: str) -> str:
    """Fetches `/metrics`. If `address` has several ports, the first one is used."""
    first = re.match(r".*:\d+", address)
    assert first, address
    with urllib.request.urlopen(f"http://{first[0]}/metrics", timeout=WAIT_SECONDS_MAX) as response:
        return response.read().decode()


def described(text: str) -> list[str]:
    """Returns the name, type and description cells of each metric, without duplicates."""
    found = []
    for name, meaning, kind in re.findall(r"^# HELP (\S+) (.*)\n# TYPE \S+ (\w+)$", text, re.MULTILINE):
        sample = re.search(rf"^{name}{{(.*?)}} ", text, re.MULTILINE)
        labels = re.findall(r'(\w+)="', sample[1]) if sample else []
        own = ", ".join(label for label in labels if label not in ("core", "quantile"))
        found.append(f"`{name}{{{own}}}` | {kind} | {meaning}" if own else f"`{name}` | {kind} | {meaning}")
    return list(dict.fromkeys(found))


def commands() -> str:
    """Returns a table of commands and subcommands for each group."""
    groups: dict[str, list[str]] = {group: [] for group in GROUPS}
    with Server("--log-level", "error") as server, Wire(server.resp) as wire:
        wire.ask("HELLO", 3)
        for name in sorted(decoded(wire.ask("COMMAND", "LIST"))):
            [(_, pairs)] = decoded(wire.ask("COMMAND", "DOCS", name))
            documentation = dict(pairs)
            if b"subcommands" in documentation:
                continue
            [[_, _, flags, *_]] = decoded(wire.ask("COMMAND", "INFO", name))
            access = ", ".join(ACCESS[flag] for flag in flags if flag in ACCESS)
            group, summary = documentation[b"group"].decode(), documentation[b"summary"].decode()
            assert group in groups, f"the group {group} needs a heading in GROUPS"
            groups[group].append(f"| `{name.decode().upper().replace('|', ' ')}` | {access} | {summary} |\n")
    return "\n".join(f"## {GROUPS[group]}\n\n{COMMANDS}{''.join(rows)}" for group, rows in groups.items() if rows)


def page(name: str) -> pathlib.Path:
    return DOCS / f"{name}.md"


OPTION_PAGES = {name: functools.partial(options.page_text, name) for name in options.PAGES}
GENERATORS = {**OPTION_PAGES, "metrics": metrics, "dht-commands": commands}


def remade(name: str) -> str:
    """Returns the text that a page should have."""
    by_hand, mark, _ = page(name).read_text().partition(MADE)
    assert mark, f"{page(name)} has no line {MADE}"
    return by_hand + MADE + "\n" + GENERATORS[name]()
