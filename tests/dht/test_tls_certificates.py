"""Tests certificate files, client certificates, certificate selection by host name, reloads, and `doctor`."""

import contextlib
import functools
import shutil
import signal
import ssl
import subprocess
import textwrap
import time
from pathlib import Path

from support.certificates import RSA, Authority, Pair, openssl
from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.background import repeating
from dht.tls import TlsServer, connect_tls, ping

AUTHORITY = Authority()
EXPIRED = AUTHORITY.issue("expired", days=0)
SERVER = AUTHORITY.issue("server")
trusting_context = functools.cache(AUTHORITY.context)


def write_pair(cert, key):
    pair = Pair(str(AUTHORITY.folder / "written.crt"), str(AUTHORITY.folder / "written.key"))
    for path, content in zip(pair, (cert, key), strict=True):
        Path(path).write_bytes(content)
    return pair


def contents(pair):
    return [Path(path).read_bytes() for path in pair]


def await_expiry(pair):
    """Waits until a certificate that was issued with `days=0` has expired."""
    until(lambda: time.time() > Path(pair.cert).stat().st_mtime + 1.1, "the certificate to expire")


def served_name(server, name="localhost"):
    with connect_tls(server.tls, trusting_context(), name) as client:
        ping(client)
        return client.getpeercert()["subject"][0][0][1]


def await_log(server, text):
    until(lambda: text in server.log(), f"{text!r} in the log")


def dht(*words):
    return subprocess.run(
        [DHT, *map(str, words)], check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX
    )


def test_files_are_read_as_tools_and_editors_write_them():
    cert, key = contents(SERVER)
    rsa = AUTHORITY.issue("rsa", key=RSA)
    intermediate = AUTHORITY.issue("intermediate", is_authority=True)
    leaf, leaf_key = contents(AUTHORITY.issue("leaf", issuer=intermediate))
    issuer = contents(intermediate)[0]
    cases = {
        "RSA in PKCS#8": contents(rsa),
        "RSA in PKCS#1": (contents(rsa)[0], openssl("pkey", "-in", rsa.key, "-traditional")),
        "EC with parameters": (cert, openssl("ecparam", "-name", "P-256") + openssl("ec", "-in", SERVER.key)),
        "P-521": contents(AUTHORITY.issue("p521", key=("ec", "-pkeyopt", "ec_paramgen_curve:P-521"))),
        "P-384": contents(AUTHORITY.issue("p384", key=("ec", "-pkeyopt", "ec_paramgen_curve:P-384"))),
        "Ed25519": contents(AUTHORITY.issue("ed25519", key=("ed25519",))),
        "chain": (leaf + issuer, leaf_key),
        "reversed chain without a line break": (issuer.strip() + leaf, leaf_key),
        "one file": (key + cert, cert + key),
        "text before the certificate": (openssl("x509", "-in", SERVER.cert, "-text"), key),
        "CRLF with a byte order mark": [b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n") for text in (cert, key)],
        "indented UTF-16": [textwrap.indent(text.decode(), "  ").encode("utf-16") for text in (cert, key)],
    }
    for name, case in cases.items():
        print(f"    {name}")
        with (
            TlsServer(*write_pair(*case).server_options()) as server,
            connect_tls(server.tls, trusting_context()) as client,
        ):
            ping(client)


def test_unusable_files_are_refused_with_their_cause():
    cert, key = contents(SERVER)
    encrypt = ["pkey", "-in", SERVER.key, "-aes256", "-passout", "pass:secret"]
    for case, cause in [
        ((cert, contents(EXPIRED)[1]), "does not match"),
        ((cert, openssl(*encrypt)), "is encrypted"),
        ((cert, openssl(*encrypt, "-traditional")), "is encrypted"),
        ((key, cert), "contains a private key, but no certificate"),
        ((cert, cert), "contains no private key"),
        ((b"", key), "contains no certificate"),
        ((cert[:200], key), "may be truncated"),
        ((openssl("x509", "-in", SERVER.cert, "-outform", "DER"), key), "binary format"),
        (contents(AUTHORITY.issue("weak", key=("rsa:1024",))), "is not supported"),
    ]:
        result = dht("serve", "--port", 0, *write_pair(*case).server_options())
        assert result.returncode == 2 and cause in result.stderr and "written." in result.stderr, (cause, result)


def test_node_refuses_a_cluster_certificate_that_other_nodes_would_refuse():
    other = Authority("Other authority")
    node = ["--data", other.folder / "data", "--key-file", other.folder / "key", "--tls-cluster-ca", other.cert]
    for pair in SERVER, other.issue("only a server", "DNS:localhost\nextendedKeyUsage=serverAuth"):
        result = dht("serve", "--port", 0, *node, *pair.server_options())
        assert result.returncode == 2 and "would refuse" in result.stderr, result


def test_certificate_is_chosen_by_host_name():
    wildcard, exact = AUTHORITY.issue("wildcard", "DNS:*.shop.test"), AUTHORITY.issue("exact", "DNS:www.shop.test")
    with TlsServer(*SERVER.server_options(), *wildcard.server_options(), *exact.server_options()) as server:
        names = [served_name(server, name) for name in ("WWW.shop.test", "api.shop.test", "127.0.0.1")]
        assert names == ["exact", "wildcard", "server"]


def test_only_valid_client_certificates_are_accepted():
    # The impostor has the same name as the real authority.
    foreign, impostor = Authority("Foreign authority"), Authority()
    listed = AUTHORITY.self_signed("listed")
    pinned = foreign.issue("pinned")
    leaf = foreign.self_signed("leaf", is_authority=False)
    restricted = foreign.self_signed("restricted", extension="keyUsage=critical,digitalSignature")
    bundle = AUTHORITY.folder / "bundle.crt"
    bundle.write_bytes(b"".join(Path(each.cert).read_bytes() for each in [AUTHORITY, listed, pinned, leaf, restricted]))
    valid = [AUTHORITY.issue("ann"), AUTHORITY.issue("version 1", names=None), listed, pinned, leaf]
    expired_version_1 = AUTHORITY.issue("expired version 1", names=None, days=0)
    invalid = [None, EXPIRED, expired_version_1, foreign.issue("ann")]
    invalid += [impostor.issue("ann"), impostor.issue("version 1", names=None), foreign.self_signed("listed")]
    invalid.append(AUTHORITY.issue("signed by a client", names=None, issuer=valid[1]))
    invalid += [foreign.issue("admin", issuer=pinned), foreign.issue("admin 1", names=None, issuer=pinned)]
    invalid += [foreign.issue("admin 2", issuer=leaf), foreign.issue("admin 3", issuer=restricted)]
    await_expiry(expired_version_1)
    with TlsServer(*SERVER.server_options(), "--tls-client-ca", bundle) as server:
        for version in ssl.TLSVersion.TLSv1_3, ssl.TLSVersion.TLSv1_2:
            for pair in invalid + valid:
                context = AUTHORITY.context(pair)
                context.maximum_version = version
                try:
                    with connect_tls(server.tls, context) as client:
                        ping(client)
                    assert pair in valid, pair and pair.cert
                except ssl.SSLError as error:
                    assert pair in invalid and "alert" in str(error), (pair and pair.cert, error)
        for reason in "presented no certificate", "has expired", "not issued by a trusted", "is self-signed":
            await_log(server, reason)


def test_twenty_certificate_changes_under_load_fail_no_request():
    pairs = [AUTHORITY.issue(f"renewal {number}") for number in range(20)]
    live = write_pair(*contents(SERVER))

    def load(lasting):
        ping(lasting)
        served_name(server)

    with TlsServer(*live.server_options()) as server, contextlib.ExitStack() as held:
        connections = [held.enter_context(connect_tls(server.tls, trusting_context())) for _ in range(3)]
        with repeating(*(functools.partial(load, each) for each in connections)):
            for number, pair in enumerate(pairs):
                write_pair(*contents(pair))
                # The server must notice some of the changes without a signal.
                if number % 10:
                    server.process.send_signal(signal.SIGHUP)
                until(lambda number=number: served_name(server) == f"renewal {number}", "the renewal", ignoring=())
            shutil.copy(SERVER.key, live.key)
            await_log(server, "the previous certificates stay in use")
            assert served_name(server) == "renewal 19" and server.metric("tls_reloads_failed_total") > 0
            write_pair(*contents(SERVER))
            await_log(server, "usable again")
        await_expiry(EXPIRED)
        write_pair(*contents(EXPIRED))
        await_log(server, "expired on")


def test_metric_and_doctor_show_the_expiry():
    with TlsServer(*SERVER.server_options()) as server, connect_tls(server.tls, trusting_context()) as client:
        expiry = ssl.cert_time_to_seconds(client.getpeercert()["notAfter"])
        assert server.metric("tls_certificate_expiry_timestamp_seconds") == expiry
    config = AUTHORITY.folder / "dht.toml"
    config.write_text(f'port = 0\ntls-cert = "{SERVER.cert}"\ntls-key = "{SERVER.key}"\n')
    date = time.strftime("%Y-%m-%d", time.gmtime(expiry))
    for options in SERVER.server_options(), ["--config", config]:
        assert f"ok    certificate: {SERVER.cert} expires on {date}" in dht("doctor", *options).stdout
    await_expiry(EXPIRED)
    result = dht("doctor", *EXPIRED.server_options())
    assert result.returncode == 3 and f"{EXPIRED.cert} expired on" in result.stdout, result
