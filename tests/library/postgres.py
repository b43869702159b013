"""A PostgreSQL server with an empty table `notes`."""

import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path

from benchmarks.tools import find_program
from support.ports import claim
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until


class Postgres:
    def __init__(self, folder):
        self.program = Path(find_program("PostgreSQL", may_install=False)).resolve()
        self.port = claim()
        self.addresses = {"tcp": f"localhost:{self.port}", "unix": f"unix:{folder}/.s.PGSQL.{self.port}"}
        password = os.urandom(16).hex()
        self.env = os.environ | {"PGDATA": folder, "PGUSER": "postgres", "PGPASSWORD": password}
        self.options = {"cwd": folder, "env": self.env}
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            shutil.chown(folder, "nobody")
            self.options["user"] = "nobody"
        initdb = [self.program.with_name("initdb"), "--username=postgres", "--no-locale", "--no-sync"]
        subprocess.run(initdb, check=True, **self.options)
        Path(folder, "pg_hba.conf").write_text("local all all scram-sha-256\nhost all all all scram-sha-256\n")
        setup = f"ALTER USER postgres PASSWORD '{password}'; CREATE TABLE notes (name text PRIMARY KEY, body text)"
        subprocess.run([self.program, "--single", "postgres"], input=setup.encode(), check=True, **self.options)

    @contextlib.contextmanager
    def running(self):
        process = Process([self.program, f"--port={self.port}", "--unix_socket_directories=."], **self.options)
        try:
            until(lambda: "ready to accept connections" in process.logged(), "PostgreSQL")
            yield
        finally:
            process.send_signal(signal.SIGINT)
            process.wait(WAIT_SECONDS_MAX)
