"""The rows of servers that are built on our library, beside the same servers on other libraries and beside nginx."""

import json
import shlex
from collections.abc import Callable
from functools import partial

from benchmarks.clients import run_loadgen
from benchmarks.loads import paced, throughput
from benchmarks.servers import PAGE, nginx
from benchmarks.setups import Row, Setup, SlowSpecial, Special, Tier, Undivided
from benchmarks.testbed import Server, Testbed, announced

ITEM = {"name": "A box of apples", "cents": 1250, "tags": ["fruit", "fresh"]}
ITEMS = 1000
READ = f"--keys {ITEMS} --expect-body apples --timeout 30s"
WRITE = f"{READ} --method PUT -H 'Content-Type: application/json' --body {shlex.quote(json.dumps(ITEM))}"


def page_server(bed: Testbed, name: str) -> Server:
    """Starts a server that responds with 1 kB from memory. Ours is the example `stand` of runtime/web."""
    if name == "nginx":
        port = bed.port()
        site = f"server {{ listen 127.0.0.1:{port} backlog=4096; return 200 {PAGE}; }}"
        process = nginx(bed, site, port, bed.cpus, connections=12_000)
    else:
        process = bed.serve([bed.tools["stand"], "patient"])
        port = int(announced(process, r":(\d+)\n")[1])
    return Server([process], port, "http", path="/kilobyte")


def json_service(bed: Testbed, name: str) -> Server:
    port, program = bed.port(), name.lower().removesuffix("-web")
    process = bed.serve([f"{bed.tools['web_bench']}/{program}", f"127.0.0.1:{port}"], port)
    server = Server([process], port, "http", path="/items/{key}")
    run_loadgen(bed, server.url(), shlex.split(f"{WRITE} --key-choice sequential --requests {ITEMS} -c 1"))
    return server


def json_rows(connections: int, length: int, row: Callable[..., Row]) -> list[Row]:
    closed, suffix = partial(throughput, connections=connections, length=length), f", {connections:,} connections"
    return [
        row(f"library-json-read-{connections}", f"GET{suffix}", partial(closed, options=READ)),
        row(f"library-json-write-{connections}", f"PUT{suffix}", partial(closed, options=WRITE)),
        row(f"library-json-paced-{connections}", f"GET at 20,000 per second{suffix}",
            partial(paced, options=READ, rate=20_000, connections=connections)),
    ]  # fmt: skip


SETUPS = [
    Setup("one core", ["Ringwise", "nginx"], page_server, has_one_core=True, tools="stand", rows=[
        Special("library-page", "1 kB over HTTP/1.1", partial(throughput, options="--timeout 30s")),
        Undivided("library-low-rate", "1 kB, 100 requests per second on one connection", paced, tier=Tier.SPECIAL),
    ]),
    Setup("one core", ["Ringwise", "axum", "actix-web"], json_service, has_one_core=True, tools="web_bench", rows=[
        *json_rows(50, length=1, row=Special), *json_rows(10_000, length=6, row=SlowSpecial),
    ]),
]  # fmt: skip
