"""The rows of one axum application, which `ringwise::axum::serve` and `axum::serve` run with only `main` changed."""

import shlex
from functools import partial

from benchmarks.clients import run_loadgen
from benchmarks.loads import throughput
from benchmarks.ratios import Sample
from benchmarks.rows.library_bank import postgres
from benchmarks.setups import Setup, Special
from benchmarks.testbed import Server, Testbed

NOTES = 100
FILL = f"--keys {NOTES} --key-choice sequential --requests {NOTES} -c 1 --method PUT --body apples --timeout 30s"
READ = f"--keys {NOTES} --expect-body apples --timeout 30s"


def application(bed: Testbed, name: str) -> Server:
    """The CPU time of PostgreSQL is not counted, because it would hide a difference between the runtimes."""
    port = bed.port()
    _, database = postgres(bed)
    process = bed.serve([f"{bed.tools['ecosystem']}/axum_on_{name.lower()}", f"127.0.0.1:{port}", database], port)
    server = Server([process], port, "http", path="/notes/{key}")
    run_loadgen(bed, server.url(), shlex.split(FILL))
    return server


def read(route: str, bed: Testbed, server: Server, connections: int = 50, length: float = 3) -> Sample:
    server.path = f"/{route}/{{key}}"
    return throughput(bed, server, READ, connections, length=length)


SETUPS = [
    Setup(title, ["Ringwise", "tokio"], application, has_one_core=kind == "core", tools="ecosystem PostgreSQL", rows=[
        Special(f"library-axum-{kind}-json", "axum: JSON, 50 connections", partial(read, "items")),
        Special(f"library-axum-{kind}-database", "axum: a row from PostgreSQL, 50 connections", partial(read, "notes")),
    ])
    for kind, title in {"core": "one core", "default": "all cores"}.items()
]  # fmt: skip
