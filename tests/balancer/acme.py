"""Runs Pebble, an ACME certificate authority for tests, and balancers that get their certificates from it.

A test must use the fixture `example_hosts`, which provides a network namespace with only a loopback interface. There,
the test cannot reach a real authority, and can use fixed ports without conflicts.
"""

import contextlib
import http.client
import json
import os
import ssl

from support.certificates import Authority
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import is_listening

from balancer.server import Balancer

DIRECTORY = "https://localhost:14000/dir"


def get(connection, path="/", headers=None, method="GET"):
    """Sends one request and closes the connection. Returns the response, with the body in its attribute `text`."""
    with contextlib.closing(connection):
        connection.request(method, path, headers=headers or {})
        response = connection.getresponse()
        response.text = response.read().decode()
        return response


def plain(port=80):
    return http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS_MAX)


class Site:
    """A directory with the files of a balancer and of Pebble.

    Pebble creates a new root certificate each time it starts. The TLS context `context` trusts all of these roots.
    """

    def __init__(self, config):
        self.ca = Authority()
        self.folder = self.ca.folder
        self.pair = self.ca.issue("pebble")
        self.context = self.ca.context()
        self.file = self.folder / "balancer.toml"
        self.state = self.folder / "state"
        self.env = {**os.environ, "XDG_STATE_HOME": str(self.state)}
        self.configure(config)

    def configure(self, config):
        self.file.write_text(f'acme-directory = "{DIRECTORY}"\nacme-ca = "{self.ca.cert}"\n{config}')

    @contextlib.contextmanager
    def pebble(self, lifetime_seconds=86400):
        """Runs Pebble, which starts with a new root certificate and no accounts."""
        config = {
            "listenAddress": "127.0.0.1:14000",
            "managementListenAddress": "127.0.0.1:15000",
            "certificate": self.pair.cert,
            "privateKey": self.pair.key,
            "httpPort": 80,
            "certificateValidityPeriod": lifetime_seconds,
        }
        (self.folder / "pebble.json").write_text(json.dumps({"pebble": config}))
        env = {**os.environ, "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}
        with Process(["pebble", "-strict", "-config", "pebble.json"], cwd=self.folder, env=env) as self.authority:
            until(lambda: is_listening(14000) and is_listening(15000), "Pebble to listen")
            self.root = get(self.secure("localhost", 15000), "/roots/0").text
            self.context.load_verify_locations(cadata=self.root)
            yield self.authority

    def balancer(self):
        return Balancer("--config", self.file, ports=(), log_level="info", env=self.env)

    def reload(self):
        response = get(plain(5001), "/reload", method="POST")
        assert response.status == 200, response.text

    def orders(self):
        return self.authority.logged().count("Added order")

    def stored(self, name):
        [path] = self.state.rglob(name)
        return path

    def certificates(self):
        return {each["host"]: each for each in json.loads(get(plain(5001), "/certificates").text)["certificates"]}

    def wait_for(self, state, *hosts):
        until(lambda: all(self.certificates()[host]["state"] == state for host in hosts), self.certificates)

    def secure(self, host, port=443):
        return http.client.HTTPSConnection(host, port, context=self.context, timeout=WAIT_SECONDS_MAX)

    def serial(self, host):
        """Returns the serial number of the host's verified certificate, or `None` if the handshake fails."""
        with contextlib.closing(self.secure(host)) as connection, contextlib.suppress(ssl.SSLError):
            connection.connect()
            return connection.sock.getpeercert()["serialNumber"]
        return None
