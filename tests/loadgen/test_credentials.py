"""Tests that credentials reach the server, and appear in nothing that loadgen prints or writes."""

import base64
import json
import os
import subprocess

import pytest
from dht.server import Server as Dht
from support.ports import claim
from support.processes import Process, ready
from support.programs import LOADGEN
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.web_servers import start_server

from loadgen.test_requests import Server

ONE = ["-c", "1", "-n", "1", "--seed", "1"]


def basic(login):
    return b"Authorization: Basic " + base64.b64encode(login)


def test_no_output_has_a_credential_and_the_script_takes_them_from_variables(tmp_path, monkeypatch):
    with Server() as server:

        def run(word):
            url = f"http://me:{word}1@{server.host}/?a=b&token={word}2&c=d"
            options = ["-H", f"Cookie: id={word}3", f"-HX-Api-Key: {word}4", "--body", f'{{"password":"{word}5"}}']
            done = server.record([LOADGEN, "run", url, *options, *ONE, "--out", tmp_path / "out"])
            assert done.returncode == 0 and word not in done.stdout + done.stderr, done
            for file in (tmp_path / "out").iterdir():
                assert word not in file.read_text(), file
            return json.loads((tmp_path / "out" / "run.json").read_text())["operations_hash"]

        assert run("marmot") == run("walrus")
        sent = server.requests
        monkeypatch.setenv("PATH", f"{os.path.dirname(LOADGEN)}:{os.environ['PATH']}")
        script = ["sh", tmp_path / "out/reproduce.sh"]
        assert "LOADGEN_SECRET_1" in server.record(script).stderr and server.requests == []
        for number, value in enumerate(["walrus1", "walrus2", "id=walrus3", "walrus4", "walrus5"], 1):
            monkeypatch.setenv(f"LOADGEN_SECRET_{number}", value)
        assert server.record(script).returncode == 0 and server.requests == sent


def test_passwords_and_headers_come_from_files_and_variables(tmp_path, monkeypatch):
    (tmp_path / "password").write_bytes(b"p@ss\r\n")
    (tmp_path / "headers").write_text("A: 1\n\nB: 2\n")
    monkeypatch.setenv("WORD", "p@ss")
    monkeypatch.setenv("LINES_OF_HEAD", "A: 1\nB: 2")
    with Server() as server:
        for options in [
            ["--password-file", tmp_path / "password", "--header-file", tmp_path / "headers"],
            ["--password-env", "WORD", "--header-env", "LINES_OF_HEAD"],
            ["--password-env", "WORD", "-H", f"@{tmp_path}/headers"],
        ]:
            [request] = server.loadgen(f"http://me@{server.host}/", *options)
            assert b"A: 1\r\nB: 2\r\n" + basic(b"me:p@ss") in request, options
        done = server.record([LOADGEN, "run", server.url, "--password-env", "walrus"])
        assert done.returncode == 2 and "walrus" not in done.stderr, done


def test_redis_takes_the_password_as_redis_cli_does(tmp_path, monkeypatch):
    port = claim()
    start_server(["redis-server", "--bind", "127.0.0.1", "--port", port, "--requirepass", "a/b"], port, cwd=tmp_path)
    for url, variable, status in [
        (f"redis://a/b@:{port}/1", "wrong", 0),
        (f"valkey://:{port}", "a/b", 0),
        (f"redis://:{port}", "", 1),
    ]:
        monkeypatch.setenv("REDISCLI_AUTH", variable)
        assert subprocess.call([LOADGEN, "run", url, "--keys", "1", *ONE]) == status, url
    monkeypatch.setenv("REDISCLI_AUTH", "walrus")
    command = [LOADGEN, "run", f"redis://:{port}", *ONE]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 1 and "REDISCLI_AUTH" in done.stderr and "walrus" not in done.stderr, done


@pytest.mark.parametrize("start", [Dht, Redis], ids=["dht", "redis"])
def test_the_variable_of_redis_cli_does_not_affect_a_server_without_a_password(start, monkeypatch):
    with start() as server:
        monkeypatch.setenv("REDISCLI_AUTH", "of another server")
        command = [LOADGEN, "run", "redis://{}:{}".format(*server.resp), "--keys", "1", "--json", *ONE]
        result = json.loads(subprocess.check_output(command, timeout=WAIT_SECONDS_MAX))
    assert (result["requests"], result["errors"]) == (1, {})


def test_an_agent_uses_its_own_credentials(tmp_path):
    for name, text in {"key": "0123456789abcdef", "ours": "ours", "theirs": "theirs"}.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o600)
    key = ["--key-file", tmp_path / "key"]
    with Server() as server:

        def run(*options):
            command = [LOADGEN, "agent", "--listen", "127.0.0.1:0", *key, *options]
            agent = ready(Process(command, stdout=subprocess.PIPE, text=True), "loadgen")["agent"]
            ours = ["--password-file", tmp_path / "ours", "--agents", agent, *key]
            return server.record([LOADGEN, "run", f"http://me@{server.host}/", "-c", "2", "-n", "1", *ours])

        assert "are not sent to agents" in run().stderr and server.requests == []
        done = run("--password-file", tmp_path / "theirs")
        assert done.returncode == 0 and basic(b"me:theirs") in server.requests[0], done
