"""The client's TLS settings, and the explanation of TLS failures that a retry cannot fix."""

from __future__ import annotations

import http.client
import os
import ssl
from typing import NamedTuple, NoReturn

from .errors import TlsError

# The values of OpenSSL's X509_V_ERR_* constants for an unknown issuer, and for a name that the certificate lacks.
UNKNOWN_ISSUER, WRONG_NAME = {2, 18, 19, 20, 21}, {62, 64}


class TlsSettings(NamedTuple):
    """The `tls_*` arguments of a `Client`."""

    ca: str | os.PathLike[str] | None = None
    client_cert: str | os.PathLike[str] | None = None
    client_key: str | os.PathLike[str] | None = None
    server_name: str | None = None

    def with_environment(self) -> TlsSettings:
        """Fills in the missing settings from the RINGWISE_TLS_* variables."""
        ca, cert, key, name = (os.environ.get(f"RINGWISE_TLS_{field.upper()}") or None for field in self._fields)
        # If the caller passed a certificate, ignore the key from the environment, which belongs to another certificate.
        key = None if self.client_cert else key
        return TlsSettings(self.ca or ca, self.client_cert or cert, self.client_key or key, self.server_name or name)

    def context(self) -> ssl.SSLContext:
        """Loads the files. Raises TlsError if one is unusable."""
        if self.client_key and not self.client_cert:
            raise TlsError("tls_client_key needs tls_client_cert")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            if not self.ca:
                context.load_default_certs()
            elif os.path.isdir(self.ca):
                names = [name for name in os.listdir(self.ca) if name.endswith((".crt", ".pem"))]
                for name in names:
                    context.load_verify_locations(os.path.join(self.ca, name))
            else:
                context.load_verify_locations(self.ca)
        except OSError as error:
            raise TlsError(f"cannot load the certificate authorities in {self.ca}: {error}") from None
        if self.client_cert:
            try:
                context.load_cert_chain(self.client_cert, self.client_key, password=refuse_password)
            except (OSError, ValueError) as error:
                files = f"{self.client_cert} with the key in {self.client_key or self.client_cert}"
                raise TlsError(f"cannot load the client certificate {files}: {error}") from None
        return context


def refuse_password() -> NoReturn:
    """Replaces OpenSSL's password prompt, which would block a program without a terminal."""
    raise ValueError("the key is encrypted; decrypt it with `openssl pkey`")


class TlsConnection(http.client.HTTPConnection):
    """An HTTPS connection that can check the server's certificate against a name other than `host`."""

    default_port = http.client.HTTPS_PORT

    def __init__(self, host: str, port: int | None, context: ssl.SSLContext, server_name: str | None) -> None:
        super().__init__(host, port or self.default_port)
        self.context = context
        self.server_name = server_name or host

    def connect(self) -> None:
        super().connect()
        self.sock = self.context.wrap_socket(self.sock, server_hostname=self.server_name)


def permanent_failure(error: Exception) -> str | None:
    """Explains an error that wrong TLS settings cause. Returns None for other errors, such as a lost connection."""
    if isinstance(error, ssl.SSLCertVerificationError):
        why = f"its certificate was refused ({error.verify_message})"
        if error.verify_code in UNKNOWN_ISSUER:
            return f"{why}: pass Client(tls_ca=...) or set RINGWISE_TLS_CA"
        if error.verify_code in WRONG_NAME:
            return f"{why}: use a name from the certificate in the URL or in tls_server_name"
        return why
    # Match the message instead of `error.reason`, which is missing for OpenSSL errors that Python does not know yet.
    text = str(error).lower() if isinstance(error, ssl.SSLError) else ""
    if "certificate required" in text:
        return "it requires a client certificate: pass Client(tls_client_cert=...) or set RINGWISE_TLS_CLIENT_CERT"
    if "alert" in text and any(word in text for word in ("certificate", "unknown ca", "decrypt error")):
        return f"it refused the client certificate ({error})"
    if "handshake failure" in text or "protocol version" in text:
        return f"it refused the handshake ({error})"
    if "wrong version number" in text:
        return "that port does not use TLS: use http://, or start the service with --tls-cert"
    return None
