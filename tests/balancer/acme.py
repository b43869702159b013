"""Runs Pebble, an ACME certificate authority for tests, and balancers that get their certificates from it.

A script must first call `isolate()`, which restarts the script in a network namespace with only a loopback interface.
There, the script cannot reach a real authority, and can use fixed ports without conflicts.
"""

import contextlib
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import tempfile
from pathlib import Path

from support.certificates import Authority
from support.namespaces import ip, unshared
from support.process_tree import alive
from support.processes import first_line, ready, stop
from support.programs import BALANCER
from support.waiting import until

from balancer.server import PATIENCE_SECONDS

DIRECTORY = "https://localhost:14000/dir"
HOSTS = """
127.0.0.1 localhost shop.example www.shop.example blog.example own.example
127.0.0.2 elsewhere.example
127.0.0.3 slow.example
"""


def isolate():
    unshared("--mount")
    ip("link set lo up")
    with tempfile.NamedTemporaryFile("w") as hosts:
        Path(hosts.name).write_text(HOSTS)
        os.chmod(hosts.name, 0o644)
        subprocess.run(["mount", "--bind", hosts.name, "/etc/hosts"], check=True)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def get(connection, path="/", headers=None, method="GET"):
    """Sends one request and closes the connection. Returns the response, with the body in its attribute `text`."""
    with contextlib.closing(connection):
        connection.request(method, path, headers=headers or {})
        response = connection.getresponse()
        response.text = response.read().decode()
        return response


def plain(port=80):
    return http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS)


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
        with open(self.folder / "pebble.log", "w") as log:
            command = ["pebble", "-strict", "-config", "pebble.json"]
            process = subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log)
        try:
            until(lambda: is_listening(14000) and is_listening(15000), lambda: self.log("pebble"))
            self.root = get(self.secure("localhost", 15000), "/roots/0").text
            self.context.load_verify_locations(cadata=self.root)
            yield process
        finally:
            process.kill()
            process.wait()

    @contextlib.contextmanager
    def balancer(self):
        command = [BALANCER, "serve", "--config", self.file]
        with open(self.folder / "balancer.log", "w") as log:
            self.process = subprocess.Popen(command, env=self.env, stdout=subprocess.PIPE, stderr=log, text=True)
        self.pid = self.process.pid
        try:
            yield ready(self.process, "balancer")
        except Exception:
            print(self.log())
            raise
        finally:
            if self.pid != self.process.pid:
                os.kill(self.pid, signal.SIGTERM)
                until(lambda: not alive([self.pid]), "the upgraded balancer should exit")
                self.process.wait(PATIENCE_SECONDS)
            elif self.process.poll() is None:
                stop(self.process)

    def upgrade(self):
        """Performs a hot upgrade, and waits until the old process has exited."""
        self.process.send_signal(signal.SIGUSR2)
        self.pid = int(first_line(self.process).split("pid=")[1])
        assert self.process.wait(PATIENCE_SECONDS) == 0

    def reload(self):
        response = get(plain(5001), "/reload", method="POST")
        assert response.status == 200, response.text

    def log(self, program="balancer"):
        return (self.folder / f"{program}.log").read_text()

    def orders(self):
        return self.log("pebble").count("Added order")

    def stored(self, name):
        [path] = self.state.rglob(name)
        return path

    def certificates(self):
        return {each["host"]: each for each in json.loads(get(plain(5001), "/certificates").text)["certificates"]}

    def wait_for(self, state, *hosts):
        until(lambda: all(self.certificates()[host]["state"] == state for host in hosts), self.certificates)

    def secure(self, host, port=443):
        return http.client.HTTPSConnection(host, port, context=self.context, timeout=PATIENCE_SECONDS)

    def serial(self, host):
        """Returns the serial number of the host's verified certificate, or `None` if the handshake fails."""
        with contextlib.closing(self.secure(host)) as connection, contextlib.suppress(ssl.SSLError):
            connection.connect()
            return connection.sock.getpeercert()["serialNumber"]
        return None
