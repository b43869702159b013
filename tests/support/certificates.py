"""Creates certificates for the TLS tests with the openssl program.

An `Authority` creates its directory and its certificates only when one of their paths is first read. A module may
therefore call `Authority`, `issue`, `self_signed` and the `..._options` methods while it is imported. It must not read
`cert`, `key` or `folder`, or call `context`, until a test runs.
"""

import os
import ssl
import subprocess
import tempfile
import threading
from pathlib import Path
from typing import NamedTuple

from support.timeouts import WAIT_SECONDS_MAX

LOCAL_NAMES = "DNS:localhost,IP:127.0.0.1,IP:::1"
EC = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")
RSA = ("rsa:2048",)


def openssl(*words):
    command = ["openssl", *map(str, words)]
    return subprocess.run(command, check=True, capture_output=True, timeout=WAIT_SECONDS_MAX).stdout


class Pair(NamedTuple):
    """The paths of a certificate and its key."""

    cert: str
    key: str

    def server_options(self):
        return ["--tls-cert", self[0], "--tls-key", self[1]]

    def client_options(self):
        return ["--tls-client-cert", self[0], "--tls-client-key", self[1]]


class LazyPath(os.PathLike):
    """A file of an authority. Converting it to a string makes the authority create its files."""

    def __init__(self, authority, name):
        self.authority, self.name = authority, name

    def __fspath__(self):
        return str(self.authority.folder / self.name)

    __str__ = __fspath__


class LazyPair(Pair):
    """A pair of `LazyPath`s, whose attributes are strings."""

    cert = property(lambda self: str(self[0]))
    key = property(lambda self: str(self[1]))


class Authority:
    """A certificate authority in a temporary directory. `cert` is the path of its own certificate."""

    cert = property(lambda self: self._own.cert)
    key = property(lambda self: self._own.key)

    def __init__(self, name="Test authority"):
        self._lock = threading.RLock()
        self._temporary = None
        self._deferred = []
        self._own = self.self_signed(name, extension="keyUsage=critical,keyCertSign")

    @property
    def folder(self):
        """The directory, with all certificates that have been requested so far."""
        with self._lock:
            if not self._temporary:
                self._temporary = tempfile.TemporaryDirectory(prefix="ringwise-certificates-")
                while self._deferred:
                    self._deferred.pop(0)()
        return Path(self._temporary.name)

    def _pair(self, name, create):
        """Returns a new pair, for which `create` is called as soon as the directory exists."""
        stem = name.replace(" ", "-")
        pair = LazyPair(LazyPath(self, f"{stem}.crt"), LazyPath(self, f"{stem}.key"))
        if self._temporary:
            create(pair)
        else:
            self._deferred.append(lambda: create(pair))
        return pair

    def trust_options(self):
        return ["--tls-ca", self._own[0]]

    def client_ca_options(self):
        return ["--tls-client-ca", self._own[0]]

    def self_signed(self, name, extension=f"subjectAltName={LOCAL_NAMES}", is_authority=True):
        def create(pair):
            words = ["-newkey", *EC, "-nodes", "-keyout", pair.key, "-subj", f"/CN={name}", "-addext", extension]
            if not is_authority:
                # Skip openssl's default configuration, which would mark the certificate as an authority.
                words += ["-config", "/dev/null"]
            openssl("req", "-x509", *words, "-days", 365, "-out", pair.cert)

        return self._pair(name, create)

    def issue(self, name, names=LOCAL_NAMES, days=90, key=EC, issuer=None, is_authority=False):
        """Issues a certificate for servers and clients. With `days=0`, it expires at the end of the second in which it
        is created. With `names=None`, it has no extensions."""
        issuer = issuer or self

        def create(pair):
            signer = ["-CA", issuer.cert, "-CAkey", issuer.key, "-CAcreateserial"]
            request, extensions = self.folder / "request", self.folder / "extensions"
            openssl("req", "-newkey", *key, "-nodes", "-keyout", pair.key, "-subj", f"/CN={name}", "-out", request)
            authority = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n"
            extensions.write_text(authority if is_authority else f"subjectAltName={names}\n")
            with_extensions = ["-extfile", extensions] if names else []
            openssl("x509", "-req", "-in", request, *signer, *with_extensions, "-days", days, "-out", pair.cert)

        return self._pair(name, create)

    def context(self, client=None):
        """Returns a client's TLS context that trusts this authority. `client` is an optional client certificate."""
        context = ssl.create_default_context(cafile=self.cert)
        if client:
            context.load_cert_chain(*client)
        return context

    def threaded_context(self, client=None):
        """Like `context`, for clients that read and write in different threads, such as `websockets.sync`.

        With TLS 1.3, OpenSSL can lose data that one thread writes while another thread is reading a session ticket.
        This context therefore uses TLS 1.2.
        """
        context = self.context(client)
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        return context
