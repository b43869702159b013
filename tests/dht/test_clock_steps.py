"""Tests a dht that starts with its clock ahead, after the clock has been corrected."""

import contextlib
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.certificates import Authority
from support.clock import Clock
from support.ports import address
from support.waiting import until

from dht.server import Server


@pytest.mark.parametrize("spread", ["auto", "always"])
def test_new_keys_expire_on_time_and_expired_keys_stay_expired(tmp_path, spread):
    clock = Clock(tmp_path, "+1h")
    server = Server("--data", tmp_path / "data", "--spread", spread, under=clock.under)
    with server, redis.Redis(*server.resp) as client:
        assert client.time()[0] > time.time() + 3000
        client.set("old", 1, px=1)
        until(lambda: not client.keys(), "the old key to expire")
        clock.set("+0")
        client.set("lock", 1, px=50)
        client.set("session", 1, exat=int(time.time()) + 1000)
        assert client.exists("session")
        until(lambda: client.keys() == [b"session"], "the lock to expire")
    clock.set("-1h")
    with server, redis.Redis(*server.resp) as client:
        assert client.keys() == [b"session"]


def test_an_authority_that_looked_expired_is_trusted_again(tmp_path):
    clock = Clock(tmp_path, "+400d")
    authority = Authority()
    pair = authority.issue("both")
    with Server("--tls-port", 0, *pair.server_options(), *authority.client_ca_options(), under=clock.under) as server:
        files = {"ssl_ca_certs": authority.cert, "ssl_certfile": pair.cert, "ssl_keyfile": pair.key}

        def is_accepted():
            client = redis.Redis(*address(server.keys["tls"]), ssl=True, retry=Retry(NoBackoff(), 0), **files)
            with client, contextlib.suppress(redis.ConnectionError):
                return client.ping()
            return False

        assert not is_accepted()
        clock.set("+0")
        until(is_accepted, "the client's certificate to be accepted")
