"""A steady flow of slow requests, uploads and downloads, and the application that serves them."""

import contextlib
import dataclasses
import http.client
import itertools
import socket
import threading
import time

# The path is /KIND/NUMBER/SECONDS. The application has no handler for SIGTERM, so a premature signal loses its requests.
APPLICATION = r"""
require("http").createServer({ requestTimeout: 0 }, async (request, response) => {
  const [, kind, number, seconds] = request.url.split("/");
  if (!seconds) return response.end();
  require("fs").appendFileSync("begun", `${number}\n`);
  const sleep = (share) => new Promise((resolve) => setTimeout(resolve, seconds * share * 1000));
  const part = Buffer.alloc(20000);
  if (kind === "upload") return request.on("error", () => {}).pipe(require("stream").PassThrough()).toArray()
    .then((parts) => response.end(Buffer.concat(parts)));
  if (kind === "work") await sleep(1);
  for (let count = 0; count < 20; count++) {
    if (kind === "slow-replica") await sleep(1 / 20);
    response.write(part);
  }
  response.end();
}).listen(process.argv.at(-1), "127.0.0.1");
"""
KINDS = ["work", "upload", "slow-replica", "slow-reader"]
PARTS, PART_BYTES = 20, 20000


@dataclasses.dataclass
class Request:
    number: int
    host: str
    kind: str
    seconds: float
    # This stays None if the request succeeds.
    error: str | None = "unfinished"

    def send(self, address):
        """Uses POST, so that the balancer cannot hide a loss by repeating the request."""
        connection = http.client.HTTPConnection(*address)
        connection.sock = socket.socket()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        headers = {"Host": self.host, "Content-Length": str(PARTS * PART_BYTES * (self.kind == "upload"))}
        body = (bytes(PART_BYTES) for _ in self.steps("upload")) if self.kind == "upload" else None
        try:
            with contextlib.closing(connection):
                connection.sock.connect(address)
                connection.request("POST", f"/{self.kind}/{self.number}/{self.seconds}", body, headers)
                response = connection.getresponse()
                length = sum(len(response.read(PART_BYTES)) for _ in self.steps("slow-reader")) + len(response.read())
            is_complete = (response.status, length) == (200, PARTS * PART_BYTES)
            self.error = None if is_complete else f"status {response.status} with {length} bytes"
        except (OSError, http.client.HTTPException) as error:
            self.error = type(error).__name__

    def steps(self, slow_kind):
        for step in range(PARTS):
            time.sleep(self.seconds / PARTS * (self.kind == slow_kind))
            yield step


@contextlib.contextmanager
def flowing(address, hosts, rng, scale):
    """Begins two requests of 1 to 60 s per second, with all times multiplied by `scale`. Yields their growing list."""
    requests, threads, is_over = [], [], threading.Event()

    def begin_requests():
        for number in itertools.count():
            request = Request(number, rng.choice(hosts), rng.choice(KINDS), rng.uniform(1, 60) * scale)
            requests.append(request)
            threads.append(threading.Thread(target=request.send, args=[address], daemon=True))
            threads[-1].start()
            if is_over.wait(scale / 2):
                return

    source = threading.Thread(target=begin_requests)
    source.start()
    try:
        yield requests
    finally:
        is_over.set()
        source.join()
    for thread in threads:
        thread.join()
