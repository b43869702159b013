"""The balancer of the soak test: replicas and static files behind HTTPS, with certificates that soon expire."""

import contextlib
import os
import select
import signal

from balancer.acme import Site, get, plain
from balancer.server import demo_replicas
from support.process_tree import alive, command_of, descendants, status_fields
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from soak.service import Action, Service

HOST = "shop.example"
PAGE = "<p>A page that is worth compressing.</p>\n" * 500
CONFIG = f"""
acme-email = "admin@{HOST}"
health-timeout = "30s"
state-directory = "data"

[app.shop]
host = "{HOST}"
replicas = 2
compress = true
rate-limit = "100000/s"
{demo_replicas()}
[[app.shop.route]]
path = "/static"
files = "public"
"""


def has_exited(pid):
    """A process is a zombie as soon as its first thread has ended, but it holds its locks until the last one has."""
    fields = status_fields(pid)
    return not fields or (fields[0] == "Z" and int(fields[17]) <= 1)


class Website(Service):
    name = "balancer"
    load_per_second = 500
    driver = "epoll"

    def __init__(self, folder, site: Site, may_stall: bool):
        super().__init__(folder)
        self.may_stall = may_stall
        self.site = site
        self.serials = set()
        self.loads = 0
        self.pid = None
        site.configure(CONFIG)
        for name, text in {
            "balancer.toml": site.file.read_text(),
            "public/static/page.html": PAGE,
            "root.pem": site.root,
            "urls": "3 /home?visitor={key}\n1 /static/page.html\n",
        }.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)

    def command(self):
        return [BALANCER, "serve", "--config", "balancer.toml"]

    def start(self):
        super().start()
        # After a hot upgrade, `process` has exited, and `pid` serves. The supervisor keeps the replicas all the while.
        self.pid = self.process.pid
        self.supervisor = descendants(self.pid)[0]
        self.verify()

    def roots(self):
        return [self.pid, self.supervisor]

    def upgrades(self):
        # The old process closes an idle connection after a second, so a client that stalls for longer may lose its next request.
        return [Action("hot upgrades", self.upgrade, is_disruptive=self.may_stall)]

    def upgrade(self):
        old = self.pid
        os.kill(old, signal.SIGUSR2)
        assert select.select([self.process.stdout], [], [], WAIT_SECONDS_MAX)[0], "the new process has not started"
        line = self.process.stdout.readline()
        assert line.startswith("READY balancer "), f"expected READY, got {line!r}"
        self.pid = int(line.rpartition("pid=")[2])
        until(lambda: not alive([old]), "the old process to exit")

    def end(self, number):
        assert alive([self.pid]), "it has exited"
        os.kill(self.pid, number)
        until(lambda: has_exited(self.pid), "the balancer to exit")
        with self.process.stdout:
            return self.process.wait(WAIT_SECONDS_MAX)

    def crash(self):
        self.end(signal.SIGKILL)
        self.start()

    def stop(self):
        assert self.end(signal.SIGTERM) == 0
        # After an upgrade, that status is the first process's. Its successors are no children of the test, but share its log.
        assert "panic" not in self.process.logged()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        """Kills a successor that a failed test has left, because it is no descendant of the test."""
        for pid in alive(filter(None, [self.pid])):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def request(self, number):
        """Uses a new connection each time, so that the certificate is verified."""
        is_file = number % 2 == 0
        response = get(self.site.secure(HOST), "/static/page.html" if is_file else "/home")
        if response.status != 200:
            raise ConnectionError(response.status, response.text)
        assert response.text == PAGE if is_file else "Hello" in response.text, response.text

    def verify(self):
        def healthy():
            replicas = self.fetch("GET", "http://127.0.0.1:5001/replicas").json()["replicas"]
            return [replica["state"] for replica in replicas] == ["healthy"] * 2

        until(healthy, lambda: get(plain(5001), "/replicas").text)
        self.serials.add(until(lambda: self.site.serial(HOST), "a valid certificate"))

    def actions(self):
        return [
            Action("deploys", lambda: self.run(BALANCER, "deploy", "shop")),
            Action("reloads", lambda: self.run(BALANCER, "reload")),
            Action("killed replicas", self.kill_replica, is_disruptive=True),
        ]

    def kill_replica(self):
        replicas = [pid for pid in descendants(self.supervisor) if command_of(pid)[1:2] == ["replica"]]
        os.kill(replicas[0], signal.SIGKILL)

    def load_words(self):
        self.loads += 1
        # Each protocol lasts for two rounds, so that both meet the hot upgrades of every second round.
        protocol = ["--http2"] * (self.loads // 2 % 2)
        files = ["--tls-ca", self.folder / "root.pem", "--urls", self.folder / "urls"]
        return [f"https://{HOST}/", "--compressed", *files, *protocol]

    def events(self):
        until(lambda: self.verify() or len(self.serials) > 1, "a renewal")
        return {"renewed certificates": len(self.serials) - 1}
