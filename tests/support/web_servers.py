"""Runs common web servers on free ports, and counts the requests in their access logs.

`WebServer("gunicorn sync", folder)` provides `url` and, after the load, `answered()`. The servers
handle connections differently. Some close the connection after each response, nginx closes it after a thousand
responses, and the server named "until close" ends each body by closing the connection.
"""

import os
import shutil
import socket
import sys

from support.ports import claim
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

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


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def start_server(command, port, **options):
    """Starts a `Process`, and returns it once it listens on the port."""
    # Debian installs nginx in /usr/sbin.
    program = shutil.which(command[0], path=f"{os.environ['PATH']}:/usr/sbin") or command[0]
    process = Process([program, *command[1:]], **options)
    until(lambda: process.poll() is not None or is_listening(port), f"{program} to listen")
    assert process.poll() is None, f"{program} has exited"
    return process


class WebServer:
    """Starts the server that has this name in COMMANDS. Its files are written to `folder`."""

    def __init__(self, name, folder):
        folder.chmod(0o755)  # nginx's workers run as the user `nobody`
        port = claim()
        files = {"hello.py": HELLO, "hello.js": NODE, "until_close.py": UNTIL_CLOSE, "nginx.conf": NGINX}
        for file, text in {**files, "index.html": "hello\n"}.items():
            (folder / file).write_text(text.replace("PORT", str(port)))
        command = [word.replace("PORT", str(port)) for word in COMMANDS[name]]
        self.process = start_server(command, port, cwd=folder, log=folder / "access.log")
        self.url = f"http://127.0.0.1:{port}/"

    def answered(self):
        """Stops the server, which flushes its access log, and returns the number of successful requests in the log."""
        self.process.terminate()
        self.process.wait(WAIT_SECONDS_MAX)
        return sum('"GET /' in line and '" 200' in line for line in self.process.logged().splitlines())
