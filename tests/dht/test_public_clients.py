"""Tests which clients the container image serves without a password. All addresses are in private namespaces."""

import os
import socket

import pytest
from support import namespaces
from support.processes import Process
from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

pytestmark = pytest.mark.usefixtures("own_network")

CONTAINER = 1
# The container has these addresses besides its private one. Their networks are public, as Docker allows.
OWN = ["198.51.100.1/24", "2001:db8:1::1/64"]
NEARBY = ["10.1.2.3", "172.31.0.1", "192.168.7.7", "100.127.0.1", "fd00::7", "198.51.100.7", "2001:db8:1::7"]
PUBLIC = ["203.0.113.7", "172.32.0.1", "100.128.0.1", "198.51.101.7", "2001:db8:2::7"]


@pytest.fixture(scope="module", autouse=True)
def network(own_network):
    container = f"-n {namespaces.name(CONTAINER)}"
    with namespaces.network([CONTAINER]):
        for address in OWN:
            namespaces.ip(f"{container} addr add {address} dev eth0 nodad")
        for address in ["fe80::fe/64", *NEARBY, *PUBLIC]:
            namespaces.ip(f"addr add {address} dev bridge nodad")
        namespaces.ip("route add 2001:db8:1::/64 dev bridge")
        namespaces.ip(f"{container} route add default via {namespaces.host(254)}")
        namespaces.ip(f"{container} route add default via fe80::fe dev eth0")
        yield


def ask(source, request="PING"):
    """Returns the first line of the reply to a client with the address `source`."""
    server = "2001:db8:1::1" if ":" in source else namespaces.host(CONTAINER)
    with socket.create_connection((server, 6379), WAIT_SECONDS_MAX, (source, 0)) as client:
        client.sendall(request.encode() + b"\r\n")
        with client.makefile() as replies:
            return replies.readline().strip()


def serve(folder, *words, **variables):
    (folder / "redis-server").symlink_to(DHT)
    command = [*namespaces.inside(CONTAINER), folder / "redis-server", "--save", "", *words]
    server = Process(command, cwd=folder, env=os.environ | {"RINGWISE_REDIS_IMAGE": "1"} | variables)
    until(lambda: "Ready to accept" in server.logged(), "the start")
    return server


def test_only_public_clients_need_a_password(tmp_path):
    with serve(tmp_path):
        assert {source: ask(source) for source in NEARBY} == dict.fromkeys(NEARBY, "+PONG")
        for source in PUBLIC:
            refusal = ask(source, "SET key value")
            assert refusal.startswith("-DENIED") and "--requirepass" in refusal and "--protected-mode no" in refusal
        assert ask(NEARBY[0], "DBSIZE") == ":0"
        assert ask(NEARBY[0], "CONFIG SET requirepass secret") == "+OK"
        assert ask(PUBLIC[0], "AUTH secret") == "+OK"


def test_public_clients_are_refused_once_the_password_is_removed(tmp_path):
    with serve(tmp_path, "--requirepass", "secret"):
        assert ask(PUBLIC[0], 'AUTH secret\r\nCONFIG SET requirepass ""') == "+OK"
        until(lambda: ask(PUBLIC[0]).startswith("-DENIED"), "the refusal")


@pytest.mark.parametrize(
    "words, variables",
    [(["--protected-mode", "no"], {}), (["--insecure-open"], {}), ([], {"RINGWISE_INSECURE_OPEN": "true"})],
)
def test_the_user_can_allow_everybody(tmp_path, words, variables):
    with serve(tmp_path, *words, **variables):
        assert {ask(source) for source in PUBLIC} == {"+PONG"}
