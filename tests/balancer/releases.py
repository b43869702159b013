"""An application with several releases, and the commands that deploy them."""

import contextlib
import json
import pathlib
import socket
import subprocess
import sys
import tempfile

from support.processes import Process
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX

from balancer.server import Balancer

APPLICATION = """
import http.server, json, os, socketserver, sys, time
name, behaviour = open("release").read().split()
print("starting", name, flush=True)
if behaviour == "crash":
    sys.exit("no database for " + name)
if behaviour == "slow":
    time.sleep(1)

class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self):
        if behaviour == "broken":
            return self.send_error(500 if self.headers["X-Forwarded-Proto"] == "https" else 301)
        if self.path == "/hang-up":
            self.close_connection = True
            return
        if self.path == "/upload":
            print("uploading", flush=True)
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["Upgrade"]:
            self.request.sendall(b"HTTP/1.1 101 OK\\r\\nConnection: upgrade\\r\\nUpgrade: websocket\\r\\n\\r\\n")
            while self.request.recv(1):
                self.request.sendall(name.encode())
            return
        if self.path.startswith("/print"):
            print(self.path, flush=True)
        variables = {key: value for key, value in os.environ.items() if key.startswith("APP_")}
        prefix = self.headers["X-Forwarded-Prefix"]
        body = json.dumps(dict(name=name, path=self.path, prefix=prefix, env=variables, pid=os.getpid())).encode()
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass

socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer.request_queue_size = 128
if sys.argv[1:]:
    server = socketserver.ThreadingUnixStreamServer(sys.argv[1], Handler)
else:
    server = socketserver.ThreadingTCPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
server.handle_error = lambda *_: None
if behaviour == "hang":
    time.sleep(3600)
server.serve_forever()
"""
COMMAND = f"{sys.executable} -S app.py"
SHOP = '[app.shop]\nhost = "shop.example"\n'


class Site:
    """A folder with a configuration file and a directory per release. The symlink `current` points to one release."""

    def __init__(self, folder):
        self.folder = pathlib.Path(folder)

    def configure(self, sections):
        defaults = f'state-directory = "state"\nreplica-command = "{COMMAND}"\nreplica-directory = "current"\n'
        defaults += 'replicas = 1\nstop-signal = "TERM"\n'
        (self.folder / "balancer.toml").write_text(defaults + sections)

    def release(self, name, behaviour="good"):
        (self.folder / name).mkdir()
        (self.folder / name / "app.py").write_text(APPLICATION)
        (self.folder / name / "release").write_text(f"{name} {behaviour}")
        (self.folder / "current").unlink(missing_ok=True)
        (self.folder / "current").symlink_to(name)

    @contextlib.contextmanager
    def serving(self):
        with Balancer("--config", "balancer.toml", folder=self.folder) as self.balancer:
            yield self.balancer

    def command(self, *words):
        file = ["balancer.toml"] if words == ("check",) else ["--config", "balancer.toml"]
        return [BALANCER, *words, *file]

    def start(self, *words):
        return Process(self.command(*words), cwd=self.folder)

    def run(self, *words, status=0):
        command = self.command(*words)
        done = subprocess.run(
            command,
            cwd=self.folder,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=WAIT_SECONDS_MAX,
            check=False,
        )
        assert done.returncode == status, done
        return done.stdout

    def get(self, path="/", host="shop.example", **headers):
        status, body = self.balancer.ask("GET", path, headers={"Host": host, **headers})
        return json.loads(body) if status == 200 else status

    def websocket(self):
        tunnel = socket.create_connection(self.balancer.http, WAIT_SECONDS_MAX)
        tunnel.sendall(b"GET / HTTP/1.1\r\nHost: shop.example\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
        assert tunnel.recv(4096).startswith(b"HTTP/1.1 101")
        return tunnel

    def status(self):
        return json.loads(self.run("status", "shop", "--json"))


@contextlib.contextmanager
def new_site(sections):
    with tempfile.TemporaryDirectory() as folder:
        site = Site(folder)
        site.configure(sections)
        site.release("one")
        yield site
