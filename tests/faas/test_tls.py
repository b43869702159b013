"""Tests TLS for the REST API, workers and Python client of faas, and checks that functions cannot read keys."""

import os
import sys
from pathlib import Path
from unittest import mock

import pytest
from ringwise import Client, TlsError, TokenError
from support.certificates import openssl
from support.ports import free_ports
from support.timeouts import WAIT_SECONDS_MAX
from support.tls_programs import (
    AUTHORITY,
    CLIENT,
    DIAL,
    FOREIGN,
    MUTUAL,
    SERVER,
    TOKEN,
    TRUST,
    Program,
    Secrets,
    check_requires_certificate,
    get,
)

from faas.pickling import by_value


def settings():
    return {"tls_ca": AUTHORITY.cert, "tls_client_cert": CLIENT.cert, "tls_client_key": CLIENT.key}


def serve(*options, port=0, store="memory"):
    return Program(
        "faas", "serve", "--port", port, "--store", store, "--workers", 1, "--python", sys.executable, *options
    )


def worker(address, *options):
    return Program("worker", "worker", "--python", sys.executable, 1, address, *options)


def call(client, function, *args):
    return client.submit(function, *args).result(WAIT_SECONDS_MAX)


@by_value
def readable(paths):
    found = []
    for path in paths:
        try:
            found += [path] if Path(path).read_bytes() else []
        except OSError:
            pass
    return found


def check_keys_are_hidden(client, secrets):
    control = secrets.folder / "control"
    control.write_text("visible")
    for _ in range(2):
        assert call(client, readable, [str(control), *secrets.key_paths]) == [str(control)]
        secrets.renew(CLIENT)


def test_local_workers_run_behind_client_certificates_and_cannot_read_the_key(stores):
    with Secrets() as secrets:
        options = [*secrets.auth, *secrets.pair.server_options(), "--tls-client-ca", AUTHORITY.cert]
        with serve(*options, "--mount", secrets.folder, store=stores.new()) as faas:
            check_requires_certificate(faas.url("http"))
            with pytest.raises(TokenError, match="requires a token"):
                Client(faas.url("http"), **settings()).service()
            variables = {f"RINGWISE_{name.upper()}": value for name, value in settings().items()}
            with mock.patch.dict(os.environ, variables, RINGWISE_TLS_SERVER_NAME="localhost"):
                client = Client(faas.keys["http"], TOKEN)
            check_keys_are_hidden(client, secrets)


def test_remote_workers_need_a_certificate_and_hide_its_key(stores):
    with Secrets() as secrets, serve("--mode", "pull", *MUTUAL, store=stores.new()) as faas:
        address = faas.url("dispatch", "tls")
        for words, why in [
            ([address], "not issued by a trusted"),
            ([address, *TRUST], "requires a client certificate"),
            ([faas.keys["dispatch"]], "tls://"),
        ]:
            with worker(*words) as refused:
                refused.wait_for_log(why)
        assert get(faas.url("http")).json()["slots"] == 0
        secrets.renew(FOREIGN)
        with worker(address, *TRUST, *secrets.pair.client_options(), "--mount", secrets.folder) as renewed:
            renewed.wait_for_log("TLS with the service failed")
            secrets.renew(CLIENT)
            client = Client(faas.url("http"), **settings())
            large = os.urandom(5_000_000)
            assert call(client, lambda data: data[::-1], large) == large[::-1]
            check_keys_are_hidden(client, secrets)


def test_a_second_port_lets_plain_and_tls_workers_join(stores):
    with serve("--mode", "pull", "--tls-port", 0, *SERVER.server_options(), store=stores.new()) as faas:
        for options, client in [([], Client(faas.keys["http"])), (DIAL, Client(faas.url("tls"), **settings()))]:
            with worker(faas.url("dispatch", "tcp"), *options):
                assert call(client, pow, 2, 5) == 32
        with pytest.raises(TlsError, match="does not use TLS"):
            Client(faas.url("http"), **settings()).service()


def test_a_key_among_other_files_causes_a_warning():
    with Secrets() as secrets:
        (secrets.folder / "archive/module.py").touch()
        with serve(*secrets.pair.server_options()) as faas:
            faas.wait_for_log("after a renewal replaces it")


def test_the_client_explains_wrong_settings(tmp_path):
    encrypted = tmp_path / "encrypted.key"
    openssl("pkey", "-in", CLIENT.key, "-aes128", "-passout", "pass:secret", "-out", encrypted)
    with serve("--mode", "pull", *MUTUAL) as faas:
        for changes, why in [
            ({"tls_ca": None}, "RINGWISE_TLS_CA"),
            ({"tls_ca": AUTHORITY.folder / "missing"}, "cannot load the certificate authorities"),
            ({"tls_server_name": "other.test"}, "tls_server_name"),
            ({"tls_client_cert": None, "tls_client_key": None}, "requires a client certificate"),
            ({"tls_client_cert": FOREIGN.cert, "tls_client_key": FOREIGN.key}, "refused the client certificate"),
            ({"tls_client_key": FOREIGN.key}, "cannot load the client certificate"),
            ({"tls_client_key": encrypted}, "is encrypted"),
        ]:
            with pytest.raises(TlsError, match=why):
                call(Client(faas.url("http"), **(settings() | changes)), abs, -1)
        with pytest.raises(TlsError, match="requires TLS"):
            call(Client(faas.keys["http"]), abs, -1)
        with pytest.raises(ValueError, match="https://"):
            Client(faas.url("http", "http"), **settings())


def test_the_client_survives_a_restart_but_not_an_untrusted_certificate():
    (port,) = free_ports(1)
    client = Client(f"https://localhost:{port}", **settings())
    for _ in range(2):
        with serve(*MUTUAL, port=port):
            assert call(client, abs, -1) == 1
    with serve(*FOREIGN.server_options(), port=port), pytest.raises(TlsError, match="certificate was refused"):
        call(client, abs, -1)
