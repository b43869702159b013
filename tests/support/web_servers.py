"""Runs common web servers on free ports, and counts the requests in their access logs.

`with WebServer("gunicorn sync") as server:` provides `server.url` and, after the load, `server.answered()`. The servers
handle connections differently. Some close the connection after each response, nginx closes it after a thousand
responses, and the server named "until close" ends each body by closing the connection.
"""

import contextlib
import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time

from support.ports import free_ports
from support.timeouts import WAIT_SECONDS_MAX

HELLO = """
def wsgi(environ, start_response):
    start_response("200 OK", [("Content-Length", "6")])
    return [b"hello\\n"]

async def asgi(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"6")]})
        await send({"type": "http.response.body", "body": b"hello\\n"})
"""

NODE = """
require("http").createServer((request, response) => {
    console.log(`"${request.method} ${request.url}" 200`);
    response.end("hello\\n");
}).listen(Number(process.argv[2]), "127.0.0.1");
"""

# An HTTP/1.0 server that sends no Content-Length and ends the body by closing the connection.
UNTIL_CLOSE = """
import os, socketserver, sys
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        first = self.rfile.readline().decode().strip()
        while self.rfile.readline().strip():
            pass
        if first:
            self.wfile.write(b"HTTP/1.0 200 OK\\r\\nContent-Type: text/plain\\r\\n\\r\\nhello\\n")
            os.write(1, f'"{first}" 200\\n'.encode())  # print can mix the lines of two threads
class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, daemon_threads, request_queue_size = True, True, 128
Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""

# This configuration keeps nginx's default limits on connections and requests, which match Debian's nginx.conf.
NGINX = """
daemon off;
pid nginx.pid;
error_log stderr;
events {}
http {
    access_log access.log;
    server { listen 127.0.0.1:PORT; root .; }
}
"""

PYTHON = [sys.executable, "-m"]
GUNICORN = [*PYTHON, "gunicorn", "--workers", "2", "--access-logfile", "-", "--bind", "127.0.0.1:PORT", "hello:wsgi"]
COMMANDS = {
    "gunicorn sync": GUNICORN,
    "gunicorn threads": [*GUNICORN, "--worker-class", "gthread", "--threads", "4"],
    "python -m http.server": [*PYTHON, "http.server", "--bind", "127.0.0.1", "PORT"],
    "until close": [sys.executable, "until_close.py", "PORT"],
    "nginx": ["nginx", "-p", ".", "-c", "nginx.conf"],
    "node": ["node", "hello.js", "PORT"],
    "uvicorn": [*PYTHON, "uvicorn", "--port", "PORT", "hello:asgi"],
}


class WebServer:
    """Runs the server that has this name in COMMANDS."""

    def __init__(self, name):
        self.name = name

    def __enter__(self):
        with contextlib.ExitStack() as started:
            self.folder = pathlib.Path(started.enter_context(tempfile.TemporaryDirectory()))
            self.folder.chmod(0o755)  # nginx's workers run as the user `nobody`
            self.port = free_ports(1)[0]
            files = {"hello.py": HELLO, "hello.js": NODE, "until_close.py": UNTIL_CLOSE, "nginx.conf": NGINX}
            for name, text in {**files, "index.html": "hello\n"}.items():
                (self.folder / name).write_text(text.replace("PORT", str(self.port)))
            command = [word.replace("PORT", str(self.port)) for word in COMMANDS[self.name]]
            command[0] = shutil.which(command[0], path=f"{os.environ['PATH']}:/usr/sbin") or command[0]
            self.log = started.enter_context((self.folder / "access.log").open("a"))
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=self.log, stderr=self.log)
            started.callback(self.stop)
            self.wait_until_ready()
            self.url = f"http://127.0.0.1:{self.port}/"
            self.started = started.pop_all()
        return self

    def __exit__(self, kind, value, trace):
        self.started.close()

    def wait_until_ready(self):
        end = time.monotonic() + WAIT_SECONDS_MAX
        while time.monotonic() < end and self.process.poll() is None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), 1):
                return
            time.sleep(0.05)
        raise AssertionError(f"{self.name} does not serve: {(self.folder / 'access.log').read_text()[-1000:]}")

    def stop(self):
        self.process.terminate()
        try:
            self.process.wait(WAIT_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def answered(self):
        """Returns the number of successful requests in the access log."""
        lines = (self.folder / "access.log").read_text().splitlines()
        return sum('"GET /' in line and '" 200' in line for line in lines)
