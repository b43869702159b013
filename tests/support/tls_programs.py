"""Certificates, renewals and processes for the TLS tests of faas and scheduler."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import requests

from support.certificates import Authority, Pair
from support.processes import Process, ready, stop
from support.programs import FAAS, PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

TOKEN = "sesame"
AUTHORITY = Authority()
# Like a certificate from a public authority, this one lists no IP address.
SERVER = AUTHORITY.issue("server", names="DNS:localhost")
CLIENT = AUTHORITY.issue("client")
FOREIGN = AUTHORITY.self_signed("foreign")
MUTUAL = [*SERVER.server_options(), *AUTHORITY.client_ca_options()]
TRUST = AUTHORITY.trust_options()
DIAL = [*TRUST, *CLIENT.client_options()]


class Program(contextlib.ExitStack):
    """A process of a program under test. `name` and the fields in `keys` are those of its READY line."""

    def __init__(self, name, *words):
        super().__init__()
        program = FAAS if name == "worker" else PROGRAMS / name
        self.process = Process([program, *words], stdout=subprocess.PIPE, text=True)
        self.callback(stop, self.process)
        self.keys = ready(self.process, name)

    def url(self, key, scheme="https"):
        return f"{scheme}://localhost:{self.keys[key].rsplit(':', 1)[1]}"

    def wait_for_log(self, text):
        until(lambda: text in self.process.logged(), f"{text!r} in the log")


class Secrets(contextlib.ExitStack):
    """A token file, and a certificate in certbot's directory layout.

    The private key is world-readable, so that nothing but a sandbox can keep a process from reading it.
    """

    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        for name in (".", "live", "archive"):
            (self.folder / name).mkdir(exist_ok=True)
            (self.folder / name).chmod(0o755)
        (self.folder / "tokens").write_text(TOKEN)
        self.auth = ["--auth-file", str(self.folder / "tokens")]
        self.pair = Pair(str(self.folder / "live/cert.pem"), str(self.folder / "live/key.pem"))
        self.key_paths = [self.pair.key]
        self.renew(SERVER)

    def renew(self, pair):
        for source, link in zip(pair, map(Path, self.pair)):
            target = self.folder / f"archive/{link.stem}{len(self.key_paths)}.pem"
            shutil.copy(source, target)
            target.chmod(0o644)
            os.symlink(target, self.folder / "link")
            os.replace(self.folder / "link", link)
        self.key_paths.append(str(target))


def get(url, cert=CLIENT, **how):
    headers = {"Authorization": f"Bearer {TOKEN}"}
    return requests.get(url, verify=AUTHORITY.cert, cert=cert, headers=headers, timeout=WAIT_SECONDS_MAX, **how)


def finished(*words, text=None):
    return subprocess.run(words, input=text, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)


def check_requires_certificate(url):
    """Checks with curl that only a TLS client with a trusted certificate is served."""
    curl = ["curl", "-sS", "--cacert", AUTHORITY.cert, "--oauth2-bearer", TOKEN]
    assert finished(*curl, "--fail", "--cert", CLIENT.cert, "--key", CLIENT.key, url).returncode == 0
    assert finished(*curl, "--cert", FOREIGN.cert, "--key", FOREIGN.key, url).returncode != 0
    assert finished(*curl, url).returncode != 0
    assert "requires TLS" in finished(*curl, url.replace("https:", "http:")).stdout
