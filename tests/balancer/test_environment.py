"""Tests environment variables in the configuration file."""

import pytest

from balancer.routed import configured, origin, serving

AWKWARD = "a\"', $host {scheme} ${SITE_URL} \\n # b"


def test_variables_are_inserted_as_text(monkeypatch):
    config = """
        via = "${SITE_UNSET:-off}"  # ${SITE_UNSET}
        [app.shop]
        host = "${SITE_HOSTS}"
        replica-address = "${SITE_URL}"
        request-header = ["X-A: ${SITE_TEXT}", "X-B: ${SITE_EMPTY:-b}${SITE_EMPTY-c} $${SITE_URL}"]
        route = [{ path = "/config.js", body = "${SITE_URL} ${env:SITE_LINES}" }]
    """
    with origin() as replica:
        lines = '"\ndeny = "all'
        values = {"URL": f"http://{replica.address}", "HOSTS": "a,b", "TEXT": AWKWARD, "EMPTY": "", "LINES": lines}
        for name, value in values.items():
            monkeypatch.setenv(f"SITE_{name}", value)
        with serving(config) as site:
            monkeypatch.delenv("SITE_URL")
            site.run("reload")
            headers = site.seen("/", {"Host": "b"})["headers"]
            assert [headers.get(name) for name in ["x-a", "x-b", "via"]] == [AWKWARD, "b ${SITE_URL}", None]
            assert site.get("/config.js", {"Host": "a"}).body.decode() == "${SITE_URL} " + lines


def test_commands_patterns_and_existing_paths_keep_their_meaning(monkeypatch):
    monkeypatch.setenv("PORT", "1")
    command = "sh -c 'exec server ${PORT} ${SITE_UNSET%a} $${A}'"
    keys = "".join(f'{kind}-command = "{command}"\n' for kind in ["replica", "worker", "release"])
    with configured(f'[app.shop]\n{keys}files = "${{PORT}}"\nroute = [{{ query = "[${{}}]" }}]') as site:
        site.write("${PORT}/index.html", "")
        output = site.run("check")
        assert f"`{command}`" in output and "/${PORT}" in output and "(line" not in output


@pytest.mark.parametrize("section", ["", "[app.shop]", "[[app.shop.route]]"])
def test_a_missing_variable_does_not_turn_off_a_guard(section, monkeypatch):
    monkeypatch.setenv("SITE_EMPTY", "")
    with configured("") as site:
        for value, message in {
            "${SITE_UNSET}": "SITE_UNSET is unset or empty",
            "${SITE_EMPTY}": "SITE_EMPTY is unset or empty",
            "${SITE_EMPTY:?ask Ann}": "ask Ann",
            "${SITE_EMPTY": "closing brace",
            "${SITE_EMPTY:users}": "${NAME:-default}",
        }.items():
            site.configure(f'{section}\nbasic-auth-file = "{value}"')
            output = site.run("check", status=2)
            assert message in output and "(line 3)" in output
