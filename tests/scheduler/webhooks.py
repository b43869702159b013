"""A webhook that collects the scheduler's notifications."""

import contextlib
import http.server
import json
import queue
import ssl
import threading

TOKEN = "token-in-the-url"


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.bodies.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def receiver(pair=None):
    """Yields the URL of a new webhook, and the queue of the bodies that it receives."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    server.bodies = queue.Queue()
    if pair:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*pair)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield f"{'https' if pair else 'http'}://127.0.0.1:{server.server_port}/{TOKEN}", server.bodies
    finally:
        server.shutdown()
        server.server_close()
