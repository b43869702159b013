"""Tests the encodings of crontabs, job files and programs, and the prompt for a secret."""

import json
import os
import subprocess
import termios

import pytest
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.single import Single

pytestmark = pytest.mark.quick

# Each case has the command that reads the file, a valid first line, and a second line with a letter outside ASCII.
FILES = [
    (["import-crontab", "--no-system"], "@daily true", "@daily rm -r größe"),
    (["import-crontab", "--no-system"], "@daily true", "DIRECTORY=größe"),
    (["cron", "--test"], "@daily true", "@daily rm -r größe"),
    (["cron", "--test"], "A='1'", "DIRECTORY='a' # größe"),
    (["apply", "--dry-run"], "[job.a]", "command = 'rm -r größe'"),
    (["apply", "--dry-run"], "job.a.command = 'true'", "job.a.env = { DIRECTORY = 'größe' }"),
]


@pytest.fixture(scope="module")
def node():
    with Single() as node:
        node.env["TZ"] = "UTC"
        yield node.serve()


@pytest.mark.parametrize(("command", "first", "second"), FILES)
def test_only_comments_may_have_undecodable_bytes(node, command, first, second):
    def run(contents, status=0):
        (node.home / "file").write_bytes(contents)
        return node.run(*command, "file", status=status)

    text = f"{first}\n{second}\n"
    expected = run(text.encode())
    assert run(text.encode("utf-16")) == run(text.encode("utf-8-sig")) == expected
    run(text.encode() + "# größe\n".encode("latin-1"))
    error = run(text.encode("latin-1"), status=2)
    assert "line 2:" in error and "as UTF-8" in error, error
    assert "as UTF-8" in run(text.encode("utf-16-le"), status=2)


def test_a_program_is_decoded_or_refused(node):
    program = "#!/bin/sh\necho größe\n"
    for encoding in ["utf-8-sig", "utf-16"]:
        (node.home / "program.js").write_text(program, encoding=encoding)
        assert node.run("submit", "--wait", "program.js") == "größe"
    (node.home / "program.js").write_text(program, encoding="latin-1")
    assert "line 2:" in node.run("submit", "program.js", status=2)


def test_a_typed_secret_is_not_echoed(node):
    keyboard, terminal = os.openpty()
    node.callback(os.close, keyboard)
    node.callback(os.close, terminal)

    def echoes():
        return bool(termios.tcgetattr(terminal)[3] & termios.ECHO)

    command = [*node.program, "secrets", "set", "WORD", "--server", node.address(1)]
    process = subprocess.Popen(command, stdin=terminal, env=node.env)
    node.callback(process.kill)
    until(lambda: not echoes(), "the prompt")
    os.write(keyboard, b"sesame\n")
    assert process.wait(WAIT_SECONDS_MAX) == 0
    assert echoes()
    assert [secret["name"] for secret in json.loads(node.run("secrets", "list", "--json"))["secrets"]] == ["WORD"]
