"""Runs a project from the directory `apps` on Celery, or on faas with only its imports changed."""

import json
import re
import shutil
import subprocess
from pathlib import Path

from support.installs import TESTS, python_with
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX

from faas.app_site import AppSite
from faas.pythons import environment
from faas.stores import Stores

RUN_SECONDS_MAX = 300


class Project(Stores):
    """The `system` is "celery", or the kind of the store of faas."""

    def __init__(self, folder: Path, module: str, system: str) -> None:
        super().__init__("redis" if system == "celery" else system)
        self.folder, self.module = folder, module
        self.python = python_with(TESTS / "faas/requirements-celery.txt")
        self.site = None if system == "celery" else AppSite(folder, module, self.new())
        if self.site:
            for path in (folder / module).rglob("*.py"):
                path.write_text(re.sub(r"(?m)^( *from )celery\b", r"\1ringwise", path.read_text()))
            self.site.variables["BROKER"] = "redis://broker.invalid"
            self.variables = self.site.variables
        else:
            shutil.copytree(TESTS / "faas/apps" / module, folder / module)
            self.variables = {"BROKER": self.url}

    def start_worker(self, *celery_options: str) -> Process:
        if self.site:
            return self.site.worker("--python", self.python, slots="auto")
        command = [self.python, "-m", "celery", "-A", self.module, "worker", "-l", "info", *celery_options]
        quiet = ["--without-mingle", "--without-gossip"]
        return Process([*command, *quiet], cwd=self.folder, env=environment(**self.variables, C_FORCE_ROOT="1"))

    def run(self, *arguments: str):
        """Runs Python, and returns the JSON in the last line of its output, if there is any output."""
        options = {"cwd": self.folder, "env": environment(**self.variables), "timeout": RUN_SECONDS_MAX}
        done = subprocess.run([self.python, *arguments], stdout=subprocess.PIPE, text=True, check=True, **options)
        return json.loads(done.stdout.splitlines()[-1]) if done.stdout else None


def stop(worker: Process) -> None:
    worker.terminate()
    assert worker.wait(WAIT_SECONDS_MAX) == 0
