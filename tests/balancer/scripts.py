"""A FastCGI replica that returns the name of the requested script, and a site whose files contain their own paths.

The script `send.php` answers a request that has `X-Send: <PATH>` with an internal redirect.
"""

import base64
import contextlib
import hashlib
import os
import re
import socketserver
import struct

from balancer.routed import configured, origin
from balancer.server import Balancer

END_REQUEST, PARAMS, STDIN, STDOUT = 3, 4, 5, 6
RECORD = struct.Struct(">BBHHBx")
LOGIN = {"Authorization": "Basic " + base64.b64encode(b"anna:secret").decode()}
FILES = [
    f"{directory}/{name}"
    for directory in ["", "/admin", "/assets", "/uploads"]
    for name in ["index.php", "index.html", "index.html.gz", "tool.php", "site.css"]
]
# These files are links into the directory `shared`.
LINKED = ["/linked.css", "/admin/linked.css", "/uploads/linked.css"]
# This replica only passes its health checks.
LISTENER = """
import os, socket
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while True:
    server.accept()[0].close()
"""


class ScriptNamer(socketserver.StreamRequestHandler):
    def handle(self):
        parameters = b""
        while head := self.rfile.read(RECORD.size):
            _, kind, request, length, padding = RECORD.unpack(head)
            content = self.rfile.read(length + padding)[:length]
            if kind == PARAMS:
                parameters += content
            elif kind == STDIN and not content:
                script = os.path.realpath(re.search(rb"SCRIPT_FILENAME(.*?\.php)", parameters)[1])
                response = b"Cache-Control: private\r\n\r\n" + script.rpartition(b"/site")[2]
                if target := re.search(rb"HTTP_X_SEND<(.*?)>", parameters):
                    response = b"X-Accel-Redirect: " + target[1] + b"\r\n\r\n" if b"send.php" in script else response
                records = [(STDOUT, response), (END_REQUEST, bytes(8))]
                self.wfile.write(b"".join(RECORD.pack(1, tag, request, len(data), 0) + data for tag, data in records))
                return


@contextlib.contextmanager
def serving_scripts(config):
    """`FASTCGI` stands for the lines that name the replica. The directory is `site`, and the password file is `users`."""
    with origin(ScriptNamer) as replica:
        lines = f'replica-address = "{replica.address}"\nreplica-protocol = "fastcgi"'
        with configured(config.replace("FASTCGI", lines)) as site:
            for path in FILES:
                site.write(f"site{path}", "<?php" if path.endswith(".php") else path)
            site.write("site/send.php", "<?php")
            site.write("site/listen.py", LISTENER)
            (site.folder / "current").symlink_to("site")
            for path in LINKED:
                (site.folder / f"site{path}").symlink_to(site.write(f"shared{path}", path))
            (site.folder / "site/to-admin").symlink_to("admin")
            (site.folder / "site/to-uploads").symlink_to("uploads")
            (site.folder / "site/admin/themes").mkdir()
            site.write("volume/..2026_01_31.1/page.html", "page")
            site.write("volume/..2026_01_31.1/.env", "secret")
            for name, target in {
                "..data": "..2026_01_31.1",
                "page.html": "..data/page.html",
                "env": "..data/.env",
            }.items():
                (site.folder / "volume" / name).symlink_to(target)
            site.write("users", b"anna:{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()))
            with Balancer("--config", "balancer.toml", folder=site.folder) as site.balancer:
                yield site
