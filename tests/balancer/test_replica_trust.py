"""Tests the settings for TLS to replicas that an application's section can set."""

import http.client
import shutil
import subprocess

import pytest
from support.certificates import EC, Authority, Pair, openssl
from support.ports import claim
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer.configuration import configured
from balancer.other_proxies import nginx

CA = Authority()
CLIENT = CA.issue("client")
NAMED = CA.self_signed("named", "subjectAltName=DNS:nas.example")
# Later checks would hide a connection that is reused although it must not be.
NAME_ADVICE = "; if this is the right server, set --tls-server-name"
SETTINGS = 'cores = "0"\nhealth-interval = "1h"\nhealth-path = "/"\nqueue-timeout = "0s"\n'

# The response has the requested server name and the subject of the client's certificate.
APPLIANCE = """
const [port, cert, key] = process.argv.slice(1), read = require("fs").readFileSync;
const options = {cert: read(cert), key: read(key), allowHTTP1: true, requestCert: true, rejectUnauthorized: false};
require("http2").createSecureServer(options, ({socket}, response) => {
    response.end(`${socket.servername} ${socket.getPeerCertificate().subject?.CN}`);
}).listen(Number(port), "127.0.0.1");
"""


def appliance(pair):
    port = claim()
    start_server(["node", "-e", APPLIANCE, str(port), pair.cert, pair.key], port)
    return f"https://127.0.0.1:{port}"


def unnamed(folder, common_name):
    """Returns the usual self-signed certificate, which is marked as an authority and has no alternative names."""
    pair = Pair(str(folder / f"{common_name}.crt"), str(folder / f"{common_name}.key"))
    key = ["-newkey", *EC, "-nodes", "-keyout", pair.key]
    openssl("req", "-x509", *key, "-subj", f"/CN={common_name}", "-out", pair.cert)
    return pair


def section(name, url, **keys):
    keys = {"host": name, "replica_address": url, **keys}
    return f"[app.{name}]\n" + "".join(f'{key.replace("_", "-")} = "{value}"\n' for key, value in keys.items())


def get(balancer, host):
    """Returns the body of a successful response, or `None`."""
    status, body = balancer.ask("GET", "/", headers={"Host": host})
    return body if status == 200 else None


def await_body(balancer, host, body):
    until(lambda: get(balancer, host) == body, lambda: f"{body} from {host}, not {get(balancer, host)}")


@pytest.mark.parametrize("protocol", ["http1", "http2"])
def test_each_application_has_its_own_trust_which_a_reload_changes(protocol, tmp_path):
    url, trusted = appliance(NAMED), tmp_path / "trusted.pem"
    shutil.copy(NAMED.cert, trusted)
    own = {"tls_ca": trusted, "tls_server_name": "nas.example"}
    top = f'{SETTINGS}replica-address = "{url}"\nreplica-protocol = "{protocol}"\ntls-ca = "{CA.cert}"\n'
    untrusting = section("inherits", url, tls_server_name="nas.example") + section("misnamed", url, tls_ca=trusted)
    identified = section("identified", url, **own, tls_client_cert=CLIENT.cert, tls_client_key=CLIENT.key)
    with configured(top + section("nas", url, **own) + identified + untrusting) as balancer:

        def reload(**keys):
            (balancer.folder / "balancer.toml").write_text(top + section("nas", url, **keys) + identified)
            assert balancer.ask("POST", "/reload", port=balancer.admin)[0] == 200

        await_body(balancer, "nas", "nas.example undefined")
        await_body(balancer, "identified", "nas.example client")
        assert get(balancer, "inherits") is get(balancer, "misnamed") is None
        for change in ({"tls_server_name": "other.example"}, {"tls_ca": CA.cert}):
            reload(**{**own, **change})
            await_body(balancer, "nas", None)
            assert get(balancer, "identified") == "nas.example client"
            reload(**own, health_interval="100ms")
            await_body(balancer, "nas", "nas.example undefined")
            reload(**own)
        shutil.copy(CA.cert, trusted)
        reload(**own)
        await_body(balancer, "identified", None)


def test_a_self_signed_certificate_needs_no_alternative_name_as_with_nginx(tmp_path):
    nas, printer = unnamed(tmp_path, "nas.example"), unnamed(tmp_path, "Office printer")
    url = appliance(nas)
    sections = [
        section("nas", url, tls_ca=nas.cert, tls_server_name="nas.example"),
        section("printer", appliance(printer), tls_ca=printer.cert),
        section("misnamed", url, tls_ca=nas.cert),
        section("impostor", url, tls_ca=printer.cert, tls_server_name="nas.example"),
    ]
    with configured(SETTINGS + "".join(sections)) as balancer:
        await_body(balancer, "nas", "nas.example undefined")
        await_body(balancer, "printer", "false undefined")
        cause = f"is for nas.example, not for 127.0.0.1{NAME_ADVICE}"
        until(lambda: cause in balancer.process.logged(), "the cause in the log")
        assert get(balancer, "misnamed") is get(balancer, "impostor") is None
    directives = f"proxy_ssl_verify on; proxy_ssl_trusted_certificate {nas.cert}; proxy_ssl_name nas.example;"
    connection = http.client.HTTPConnection(*nginx(tmp_path, url, directives), timeout=WAIT_SECONDS_MAX)
    connection.request("GET", "/")
    assert connection.getresponse().status == 200
    connection.close()


def test_a_certificate_for_another_name_is_logged_with_the_setting_for_it():
    with configured(SETTINGS + section("nas", appliance(NAMED), tls_ca=NAMED.cert)) as balancer:
        cause = f"does not have 127.0.0.1 among its subject alternative names{NAME_ADVICE}"
        until(lambda: cause in balancer.process.logged(), "the cause in the log")


def test_a_wildcard_as_the_common_name_suits_only_its_own_hosts(tmp_path):
    pair = unnamed(tmp_path, "*.lan.example")
    url = appliance(pair)
    others = {"foreign": "nas.example", "deeper": "a.b.lan.example", "address": "127.0.0.1"}
    names = {"nas": "nas.LAN.example", **others}
    sections = [section(app, url, tls_ca=pair.cert, tls_server_name=name) for app, name in names.items()]
    with configured(SETTINGS + "".join(sections)) as balancer:
        until(lambda: get(balancer, "nas"), "a response")
        assert [get(balancer, app) for app in others] == [None] * len(others)
        until(lambda: "is for *.lan.example, not for nas.example" in balancer.process.logged(), "the cause in the log")


def test_a_certificate_among_those_of_the_system_needs_alternative_names(tmp_path):
    printer = unnamed(tmp_path, "Office printer")
    url = appliance(printer)
    sections = section("printer", url, tls_ca=printer.cert) + section("bank", url, tls_server_name="bank.example")
    with configured(SETTINGS + sections, env={"SSL_CERT_FILE": printer.cert}) as balancer:
        await_body(balancer, "printer", "false undefined")
        assert get(balancer, "bank") is None


@pytest.mark.parametrize("default", ['replica-protocol = "http2"', "replica-tls = true"])
def test_a_top_level_protocol_is_only_a_default_for_the_sections(default, tmp_path):
    url = appliance(NAMED)
    nas = section("nas", url, tls_ca=NAMED.cert, tls_server_name="nas.example")
    (tmp_path / "index.html").write_text("page")
    with configured(f'{SETTINGS}{default}\n{nas}[app.pages]\nhost = "pages"\nfiles = "{tmp_path}"\n') as balancer:
        await_body(balancer, "nas", "nas.example undefined")
        await_body(balancer, "pages", "page")


def test_a_top_level_fastcgi_needs_no_directory_of_its_own(tmp_path):
    (tmp_path / "index.html").write_text("page")
    php = section("php", f"127.0.0.1:{claim()}", files=tmp_path)
    with configured(f'replica-protocol = "fastcgi"\n{php}') as balancer:
        assert balancer.ask("GET", "/index.html", headers={"Host": "php"}) == (200, "page")


def test_check_reports_a_missing_certificate(tmp_path):
    (tmp_path / "site.toml").write_text(section("nas", "https://127.0.0.1:1", tls_ca="missing.pem"))
    command = [BALANCER, "check", "--config", "site.toml"]
    result = subprocess.run(
        command, check=False, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX
    )
    assert result.returncode == 2
    assert "cannot read" in result.stderr and "missing.pem" in result.stderr


@pytest.mark.parametrize(
    ("config", "is_refused"),
    [
        ("OPTION\nPLAIN", True),
        ("OPTION\n[app.a]\nPLAIN", True),
        ("[app.a]\nOPTION\nPLAIN", True),
        ("OPTION\n[app.a]\nOPTION\nPLAIN\n[app.b]\nhost = 'b'\nSECURE", True),
        ("[app.a]\nOPTION\nPLAIN\nSERVICE", True),
        ("OPTION\n[app.a]\nPLAIN\n[app.b]\nhost = 'b'\nSECURE", False),
        ("OPTION\nPLAIN\nSERVICE", False),
        ("OPTION\n[app.a]\nPLAIN\n[[app.a.route]]\nSERVICE", False),
        ("[app.a]\nOPTION\nPLAIN\nreplica-tls = false", False),
    ],
)
def test_options_for_outgoing_tls_are_refused_if_no_connection_uses_them(config, is_refused, tmp_path):
    config = config.replace("PLAIN", "replica-address = '127.0.0.1:1'")
    config = config.replace("SECURE", "replica-address = 'https://127.0.0.1:1'")
    config = config.replace("SERVICE", "forward-auth = 'https://127.0.0.1:1/check'")
    for option in [f"tls-ca = '{CA.cert}'", "tls-server-name = 'nas.example'"]:
        (tmp_path / "site.toml").write_text(config.replace("OPTION", option))
        command = [BALANCER, "check", tmp_path / "site.toml"]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert (done.returncode, "would get plain HTTP" in done.stderr) == (2 * is_refused, is_refused), done
