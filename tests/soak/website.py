"""The balancer of the soak test: replicas and static files behind HTTPS, with certificates that soon expire."""

import os
import signal

from balancer.acme import Site, get, plain
from balancer.server import demo_replicas
from support.process_tree import command_of, descendants
from support.programs import BALANCER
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


class Website(Service):
    name = "balancer"
    load_per_second = 500
    driver = "epoll"

    def __init__(self, folder, site: Site):
        super().__init__(folder)
        self.site = site
        self.serials = set()
        self.loads = 0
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
        self.verify()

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
        replicas = [pid for pid in descendants(self.process.pid) if command_of(pid)[1:2] == ["replica"]]
        os.kill(replicas[0], signal.SIGKILL)

    def load_words(self):
        self.loads += 1
        protocol = ["--http2"] * (self.loads % 2)
        files = ["--tls-ca", self.folder / "root.pem", "--urls", self.folder / "urls"]
        return [f"https://{HOST}/", "--compressed", *files, *protocol]

    def events(self):
        until(lambda: self.verify() or len(self.serials) > 1, "a renewal")
        return {"renewed certificates": len(self.serials) - 1}
