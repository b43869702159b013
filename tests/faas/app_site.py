"""A service with a token, and the workers of an application from the directory `apps`."""

import os
import runpy
import shutil
import subprocess
import types
from pathlib import Path
from unittest import mock

from support.ports import claim
from support.processes import Process, ready
from support.programs import FAAS, ROOT

from faas.pythons import environment
from faas.server import Faas

TOKEN = "the-token-of-the-application"
UMASK = 0o027


class AppSite:
    """The service restarts on the same ports. All processes end with the current test or fixture."""

    def __init__(self, folder: Path, module: str, store: str, *options: object, **variables: str) -> None:
        self.folder, self.module, self.tokens = folder, module, folder / "tokens"
        source = Path(__file__).parent / "apps" / module
        if source.is_dir():
            shutil.copytree(source, folder / module)
        else:
            shutil.copy(source.with_suffix(".py"), folder)
        self.tokens.touch(0o600)
        self.tokens.write_text(TOKEN)
        self.service = Faas("--auth-file", self.tokens, "--dispatch-port", claim(), *options, store=store, **variables)
        self.service.command[self.service.command.index("--port") + 1] = claim()
        self.service.http.headers["Authorization"] = f"Bearer {TOKEN}"
        self.variables = {
            "RINGWISE_URL": self.service.start().base,
            "RINGWISE_TOKEN": TOKEN,
            "PYTHONPATH": str(ROOT / "systems/faas/client/src"),
            "PYTHONDONTWRITEBYTECODE": "1",
            "DATABASE_PATH": str(folder / "real.db"),
        }

    def imported(self) -> types.SimpleNamespace:
        """Returns the globals of the application's module, as a client of this service."""
        with mock.patch.dict(os.environ, self.variables):
            return types.SimpleNamespace(**runpy.run_path(str(self.folder / f"{self.module}.py"), run_name=self.module))

    def spawn_worker(self, *options: object, address: str = "", slots: object = 1, **variables: str) -> Process:
        command = [
            FAAS,
            "worker",
            slots,
            address or self.service.keys["dispatch"],
            "--auth-file",
            self.tokens,
            *options,
        ]
        env = environment(**self.variables, **variables)
        return Process(command, cwd=self.folder, env=env, umask=UMASK, stdout=subprocess.PIPE, text=True)

    def worker(self, *options: object, slots: object = 1, **variables: str) -> Process:
        process = self.spawn_worker("--app", self.module, *options, slots=slots, TMPDIR=str(self.folder), **variables)
        ready(process, "worker")
        return process
