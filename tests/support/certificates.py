"""Creates certificates for the TLS tests with the openssl program."""

import ssl
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

LOCAL_NAMES = "DNS:localhost,IP:127.0.0.1,IP:::1"
EC = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")
RSA = ("rsa:2048",)


def openssl(*words):
    return subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True).stdout


class Pair(NamedTuple):
    """The paths of a certificate and its key."""

    cert: str
    key: str

    def server_options(self):
        return ["--tls-cert", self.cert, "--tls-key", self.key]

    def client_options(self):
        return ["--tls-client-cert", self.cert, "--tls-client-key", self.key]


class Authority:
    """A certificate authority in a temporary directory. `cert` is the path of its own certificate."""

    def __init__(self, name="Test authority"):
        self._temporary = tempfile.TemporaryDirectory(prefix="ringwise-certificates-")
        self.folder = Path(self._temporary.name)
        self.cert, self.key = self.self_signed(name, extension="keyUsage=critical,keyCertSign")

    def _pair(self, name):
        stem = self.folder / name.replace(" ", "-")
        return Pair(f"{stem}.crt", f"{stem}.key")

    def self_signed(self, name, extension=f"subjectAltName={LOCAL_NAMES}", is_authority=True):
        pair = self._pair(name)
        new_key = ["-newkey", *EC, "-nodes", "-keyout", pair.key]
        if not is_authority:
            # Skip openssl's default configuration, whose basicConstraints would mark the certificate as an authority.
            new_key += ["-config", "/dev/null"]
        openssl("req", "-x509", *new_key, "-subj", f"/CN={name}", "-addext", extension, "-days", 365, "-out", pair.cert)
        return pair

    def issue(self, name, names=LOCAL_NAMES, days=90, key=EC, issuer=None, is_authority=False):
        """Issues a certificate for servers and clients. With `days=0`, it expires at the end of the current second.
        With `names=None`, it has no extensions."""
        pair = self._pair(name)
        request, extensions = self.folder / "request", self.folder / "extensions"
        openssl("req", "-newkey", *key, "-nodes", "-keyout", pair.key, "-subj", f"/CN={name}", "-out", request)
        authority = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n"
        extensions.write_text(authority if is_authority else f"subjectAltName={names}\n")
        issuer = issuer or self
        signer = ["-CA", issuer.cert, "-CAkey", issuer.key, "-CAcreateserial"]
        with_extensions = ["-extfile", extensions] if names else []
        openssl("x509", "-req", "-in", request, *signer, *with_extensions, "-days", days, "-out", pair.cert)
        return pair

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
