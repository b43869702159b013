"""A single node with a `sendmail` that stores each mail in a file."""

import contextlib
import email
import email.policy
import json
import os
import signal
from pathlib import Path

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import Cluster

SENDMAIL = '#!/bin/sh\ncat > "$0.new.$$" && mv "$0.new.$$" "$0.mail.$$"\n'


class Single(Cluster):
    """Commands go to the node, and use the first token if there is a file `tokens`."""

    def __init__(self, *options, data="data"):
        super().__init__(*options)
        self.data = self.home / data
        (self.home / "sendmail").write_text(SENDMAIL)
        (self.home / "sendmail").chmod(0o755)
        self.env["PATH"] = f"{self.home}:{self.env['PATH']}"
        self.callback(self.kill_imported_jobs)

    def kill_imported_jobs(self):
        """Kills the jobs that have outlived the node. Only they have this home directory."""
        for path in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if f"HOME={self.home}".encode() in (path / "environ").read_bytes().split(b"\0"):
                    os.kill(int(path.name), signal.SIGKILL)

    def serve(self, *prefix):
        port, link = self.ports[1]
        words = ["serve", f"--port={port}", f"--link-port={link}", f"--data={self.data}", *self.options]
        self.start(1, *words, program=[*prefix, *self.program])
        self.addresses[0] = self.addresses[1]
        until(lambda: self.get("/healthz"), "a leader")
        return self

    def with_tokens(self, text):
        self.home.chmod(0o711)
        (self.home / "tokens").write_text(text)
        (self.home / "tokens").chmod(0o600)
        self.env["RINGWISE_AUTH_FILE"] = str(self.home / "tokens")
        return self

    def apply(self, text, **how):
        return self.run("apply", "--name", "mine", "-", text=text, **how)

    def status(self, *words):
        return json.loads(self.run("status", "--json", *words))

    def take_mail(self):
        path = until(lambda: next(self.home.glob("sendmail.mail.*"), None), "a mail", WAIT_SECONDS_MAX)
        mail = email.message_from_bytes(path.read_bytes(), policy=email.policy.default)
        os.remove(path)
        return mail
