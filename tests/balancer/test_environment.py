"""Tests environment variables in the configuration file."""

import json
import re

import pytest

from balancer.routed import configured, origin, serving
from balancer.server import FREE_PORTS

AWKWARD = "a\"', $host {scheme} ${SITE_URL} \\n # b"


def test_variables_are_inserted_as_text(monkeypatch):
    config = """
        via = "${SITE_VIA}"  # ${SITE_UNSET}
        [app.shop]
        host = "${SITE_HOSTS}"
        replica-address = "${SITE_URL}"
        request-header = ["X-A: ${SITE_TEXT}", "X-B: ${SITE_EMPTY:-b}${SITE_EMPTY-c}"]
        route = [
            { path = "/config.js", body = "${SITE_URL} ${env:SITE_URL}" },
            { header = "X-Key: ^${SITE_KEY}$", rewrite = "/b?k=${SITE_KEY}" },
        ]
    """
    with origin() as replica:
        values = {
            "URL": f"http://{replica.address}",
            "HOSTS": "a,b",
            "TEXT": AWKWARD,
            "EMPTY": "",
            "KEY": "a.b+c",
            "VIA": "off",
        }
        for name, value in values.items():
            monkeypatch.setenv(f"SITE_{name}", value)
        with serving(config) as site:
            monkeypatch.delenv("SITE_URL")
            monkeypatch.delenv("SITE_VIA")
            site.run("reload")
            headers = site.seen("/", {"Host": "b"})["headers"]
            assert [headers.get(name) for name in ["x-a", "x-b", "via"]] == [AWKWARD, "b", None]
            assert site.get("/config.js", {"Host": "a"}).body.decode() == "${SITE_URL} ${env:SITE_URL}"
            targets = [site.seen("/", {"Host": "a", "X-Key": key})["target"] for key in ["a.b+c", "aXbbc"]]
            assert targets == ["/b?k=a%2Eb%2Bc", "/"]


COMMAND_KEYS = ["replica-command", "worker-command", "release-command"]


@pytest.mark.parametrize(
    "command",
    [
        "sh -c 'exec server ${PORT} ${SITE_UNSET%a} $${A}'",
        '/bin/bash -ec "${SITE_UNSET}"',
        'su shop -c "exec server $PORT"',
        "env java '--server.port=${PORT}' pa$WORD $2y$10$ABC",
    ],
)
def test_a_script_or_a_quoted_argument_keeps_its_variables(command, monkeypatch):
    monkeypatch.setenv("PORT", "1")
    with configured("[app.shop]\n" + "".join(f"{key} = {json.dumps(command)}\n" for key in COMMAND_KEYS)) as site:
        assert re.search(r"\$\{?(PORT|SITE_UNSET)", site.run("check"))


@pytest.mark.parametrize("key", COMMAND_KEYS)
def test_a_variable_that_no_shell_would_expand_is_refused(key, monkeypatch):
    monkeypatch.setenv("SITE_SET", "1")
    commands = ["env --key ${SITE_UNSET}", "env --key=$SITE_SET", 'env "it\'s ${SITE_SET:=a}"', "env -c ${SITE_SET}"]
    for command in [*commands, "sh start.sh ${SITE_SET}", "sh -c 'exec $0' ${SITE_SET}"]:
        with configured(f"[app.shop]\n{key} = {json.dumps(command)}") as site:
            output = site.run("check", status=2)
            assert "(line 3)" in output and "would stay as text" in output


@pytest.mark.parametrize("reference", ["${SITE_SET:=a}", "${site_set}", "${SITE_SET", "${SITE_A:-${SITE_SET}}", "${}"])
def test_a_malformed_reference_is_refused(reference, monkeypatch):
    monkeypatch.setenv("SITE_SET", "1")
    with configured(f'[app.shop]\nREPLICA\nrequest-header = "X-Key: hunter2{reference}"') as site:
        output = site.run("check", status=2)
        assert "(line 4)" in output and "in capitals" in output and "hunter2" not in output


@pytest.mark.parametrize(
    "setting",
    ['basic-auth-file = "@"', 'allow = "@"', 'header = "X-Key: ^@$"', 'request-header = "Authorization: Bearer @"'],
)
def test_a_missing_variable_does_not_turn_off_a_guard(setting, monkeypatch):
    monkeypatch.setenv("SITE_EMPTY", "")
    for name in ["SITE_UNSET", "SITE_EMPTY"]:
        with configured("[app.shop]\nREPLICA\n[[app.shop.route]]\n" + setting.replace("@", f"${{{name}}}")) as site:
            assert f"{name} is unset or empty" in site.run("check", status=2)


@pytest.mark.parametrize("reference", ["${SITE_UNSET}", "${SITE_UNSET:?set it}", "${SITE_UNSET?}"])
def test_an_unset_variable_is_refused_wherever_it_stands(reference):
    setting = f'request-header = "X-Key: {reference}"\n'
    shop = "[app.shop]\nREPLICA\n"
    with serving(shop) as site:
        for line, config in [(2, setting + shop), (4, shop + setting), (5, f"{shop}[[app.shop.route]]\n{setting}")]:
            site.configure(config)
            for command in [["check"], ["reload"], ["serve", *FREE_PORTS]]:
                output = site.run(*command, status=2)
                assert f"balancer.toml (line {line})" in output and "SITE_UNSET is unset" in output
        assert "x-key" not in site.seen("/")["headers"]


@pytest.mark.parametrize("secret", ["hunter2", "hunter2$\n hunter3,Hunter4"])
def test_messages_show_no_value(secret, monkeypatch):
    monkeypatch.setenv("SITE_KEY", secret)
    with serving("[app.shop]\nREPLICA") as site:
        for key in ["request-header", "allow", "replica-address"]:
            site.configure(f'[app.shop]\n{key} = "Bearer ${{SITE_KEY}}"')
            for output in [site.run("check", status=2), site.run("reload", status=2), site.run("status")]:
                assert "${SITE_KEY}" in output and "unter" not in output
