"""Tests loadgen with rediss:// and https:// targets."""

import json
import subprocess

from dht.tls import TlsServer
from support.certificates import Authority
from support.programs import LOADGEN
from support.timeouts import WAIT_SECONDS_MAX

AUTHORITY = Authority()
CLIENT = [*AUTHORITY.trust_options(), *AUTHORITY.issue("client").client_options()]
SMALL = ["--requests", 200, "--connections", 4, "--keys", 100, "--timeout", "30s", "--json"]


def dht(*options):
    return TlsServer(*AUTHORITY.issue("server").server_options(), *AUTHORITY.client_ca_options(), *options)


def loadgen(*words):
    return subprocess.run(
        [LOADGEN, *map(str, words)], check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX
    )


def measure(target, *options):
    result = loadgen("run", target, *SMALL, *CLIENT, *options)
    assert result.returncode == 0, result
    report = json.loads(result.stdout)
    assert (report["requests"], report["errors"]) == (200, {}), (target, report)


def test_every_kind_of_target_works_over_tls():
    with dht("--cluster-enabled", "yes") as server:
        measure(f"rediss://localhost:{server.tls[1]}", "--value-size", "16-100000", "--pipeline", 4)
        measure(f"resp-cluster://{server.keys['tls']}", "--tls")
        measure(f"frame://{server.keys['frame']}", "--tls")
        measure(f"https://{server.keys['metrics']}/healthz")
        result = loadgen("append", f"rediss://{server.keys['tls']}", *SMALL, *CLIENT)
        assert result.returncode == 0, result


def test_reconnect_makes_a_handshake_for_every_request():
    with dht() as server:
        for words in [f"rediss://{server.keys['tls']}"], [f"https://{server.keys['metrics']}/healthz", "--tls-resume"]:
            before = server.metric("reactor_tls_handshakes_total")
            measure(*words, "--reconnect")
            assert 200 <= server.metric("reactor_tls_handshakes_total") - before < 220


def test_refused_certificate_ends_the_run_with_the_reason():
    with dht() as server:
        target = f"rediss://{server.keys['tls']}"
        for options, reason in [
            ([], "not issued by a trusted"),
            ([*CLIENT, "--tls-server-name", "other.test"], "does not have other.test"),
            (AUTHORITY.trust_options(), "requires a client certificate"),
        ]:
            result = loadgen("run", target, *SMALL, *options)
            assert result.returncode == 1 and reason in result.stderr, result
        measure(target, "--tls-server-name", "other.test", "--tls-insecure")
