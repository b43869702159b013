"""Runs the application `mailer` on faas or on Celery, behind one interface."""

import shutil
import subprocess
import sys
from pathlib import Path

from support.installs import TESTS, python_with
from support.processes import Process
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.pythons import environment


class Mailer:
    folder: Path
    variables: dict[str, str]

    def run(self, code: str) -> None:
        """Runs a client that has imported the tasks."""
        command = [sys.executable, "-c", f"from mailer import *\n{code}"]
        env = environment(**self.variables)
        subprocess.run(command, cwd=self.folder, env=env, check=True, timeout=WAIT_SECONDS_MAX)

    def lines(self) -> list[list[str]]:
        """Returns the name and the process ID of each note."""
        path = self.folder / "notes"
        return [line.split() for line in path.read_text().splitlines()] if path.exists() else []

    def notes(self) -> list[str]:
        return [name for name, _ in self.lines()]

    def wait_for(self, *names: str) -> None:
        until(lambda: set(names) <= set(self.notes()), f"the notes {names}")

    def hold(self, name: str) -> Path:
        """Starts a task that runs until the returned file is removed."""
        path = self.folder / f"hold-{name}"
        path.touch()
        self.run(f"send.delay({name!r})")
        self.wait_for(f"start-{name}")
        return path


class OnFaas(Mailer, AppSite):
    def __init__(self, folder: Path, store: str, *options: object) -> None:
        super().__init__(folder, "mailer", store, *options)


class OnCelery(Mailer):
    def __init__(self, folder: Path, redis: Redis) -> None:
        shutil.copy(TESTS / "faas/apps/mailer.py", folder)
        [packages] = python_with(TESTS / "frameworks/requirements.txt").parents[1].glob("lib/*/site-packages")
        self.folder = folder
        self.variables = {"BROKER": "redis://{}:{}".format(*redis.resp), "PYTHONPATH": str(packages)}

    def worker(self, *options: object) -> Process:
        command = [sys.executable, "-m", "celery", "--app", "mailer", "worker", "-c", 1, "--without-mingle", *options]
        return Process(command, cwd=self.folder, env=environment(**self.variables))
