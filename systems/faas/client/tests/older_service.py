"""An HTTP proxy that makes a service look like an older version.

It hides the `features` field and the routes `/results`, `/cancel` and `/data`.
"""

import http.client
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NEW_ROUTES = ("/results", "/cancel", "/data/")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1
    hidden_routes = NEW_ROUTES

    def setup(self):
        super().setup()
        self.upstream = http.client.HTTPConnection(self.server.upstream)

    def finish(self):
        super().finish()
        self.upstream.close()

    def relay(self, body):
        if self.path.startswith(self.hidden_routes):
            return 404, json.dumps({"detail": "Not Found"}).encode()
        body = body.replace(b',"data":[]', b"")  # An older service does not know the `data` field either.
        headers = {name: value for name, value in self.headers.items() if name != "Content-Length"}
        self.upstream.request(self.command, self.path, body, headers)
        response = self.upstream.getresponse()
        answer = response.read()
        if self.path == "/" and self.hidden_routes:
            answer = answer.replace(b'"features"', b'"hidden"')
        return response.status, answer

    def do_GET(self):
        status, answer = self.relay(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_POST = do_DELETE = do_PUT = do_GET

    def log_message(self, *_):
        pass


def serve(url):
    """Starts a proxy for the service at `url`. The returned server's `url` is the proxy's own address."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    server.upstream = url.partition("://")[2]
    server.url = f"http://127.0.0.1:{server.server_address[1]}"
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server
