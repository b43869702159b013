"""Tests changing the replicas under load, by reloads and by DNS. Also tests clients that disconnect."""

import contextlib
import http.client
import random
import socket
import sys
import threading
from collections import Counter

import pytest
from support.ports import free_ports
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.origin import Origin
from balancer.server import Balancer

RELOADS = 20
ADDRESSES = 6
CLIENTS = 6
ASKED = 20

# Serves at each address in its arguments, and responds with that address, followed by the request body.
REPLICAS = """
import http.server, sys, threading

class Answers(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        host, port = self.server.server_address
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = f"{host}:{port}\\n".encode() + sent
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *words):
        pass

http.server.ThreadingHTTPServer.request_queue_size = 128
for address in sys.argv[1:]:
    host, port = address.split(":")
    threading.Thread(target=http.server.ThreadingHTTPServer((host, int(port)), Answers).serve_forever).start()
print("listening", flush=True)
threading.Event().wait()
"""


def start_replicas(addresses):
    """Runs servers at these addresses in a separate process, because the clients keep this process busy."""
    process = Process([sys.executable, "-c", REPLICAS, *addresses])
    until(lambda: "listening" in process.logged(), "the replicas to listen")


class Clients:
    """Threads, each with its own connection, that alternate GET and POST. `seen` counts the responses per replica."""

    def __init__(self, at):
        self.at, self.seen, self.failed = at, Counter(), []
        self.over, self.lock = threading.Event(), threading.Lock()
        self.threads = [threading.Thread(target=self.ask) for _ in range(CLIENTS)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, kind, value, trace):
        self.over.set()
        for thread in self.threads:
            thread.join()

    def ask(self):
        connection, number = http.client.HTTPConnection(*self.at, timeout=WAIT_SECONDS_MAX), 0
        while not self.over.is_set():
            number += 1
            method, body = ("POST", b"%d," % number * 100) if number % 2 else ("GET", b"")
            try:
                connection.request(method, f"/{number}", body or None)
                answer = connection.getresponse()
                address, _, sent = answer.read().partition(b"\n")
                assert (answer.status, sent) == (200, body), (answer.status, address)
            except (OSError, http.client.HTTPException, AssertionError) as error:
                connection.close()
                self.failed.append(f"{method} {error!r}")
                continue
            with self.lock:
                self.seen[address.decode()] += 1
        connection.close()

    def reach_only(self, addresses):
        """Waits for a period in which every replica in `addresses` answers a request and no other replica does."""

        def settled():
            before = self.seen.copy()
            until(lambda: all(self.seen[each] > before[each] for each in addresses), f"{addresses} all answer")
            return all(self.seen[each] == before[each] for each in before if each not in addresses)

        until(settled, f"only {addresses} answer")


def test_reloads_that_add_and_remove_addresses_lose_no_request(tmp_path):
    rng = random.Random(25)
    everything = [f"127.0.0.1:{port}" for port in free_ports(ADDRESSES)]
    start_replicas(everything)
    file = tmp_path / "balancer.toml"
    file.write_text(f"replica-address = {everything[:2]}\n")
    with Balancer("--config", file) as balancer:
        balancer.settled(2)
        with Clients(balancer.http) as clients:
            for _ in range(RELOADS):
                present = rng.sample(everything, rng.randint(1, ADDRESSES))
                file.write_text(f"replica-address = {present}\n")
                status, body = balancer.json("POST", "/reload", port=balancer.admin)
                assert status == 200 and not body["message"]["held_back"], body
                clients.reach_only(present)
                balancer.settled(len(present))
        assert not clients.failed, clients.failed[:5]


@pytest.mark.root
def test_replicas_follow_the_addresses_of_a_host_name(tmp_path):
    port = free_ports(1)[0]
    hosts = [f"127.0.0.{number}" for number in range(2, 5)]
    start_replicas(f"{host}:{port}" for host in hosts)
    table, order = tmp_path / "hosts", tmp_path / "nsswitch.conf"

    def name(addresses):
        lines = "".join(f"{address} shop.test\n" for address in addresses)
        # Overwrite the file with a single write of constant length, so that a reader sees either the old or the new
        # contents.
        with table.open("r+b" if table.exists() else "wb", buffering=0) as file:
            file.write(lines.ljust(200, "\n").encode())

    name(hosts[:1])
    order.write_text("hosts: files\n")  # do not query DNS
    mounts = f'mount --bind {table} /etc/hosts && mount --bind {order} /etc/nsswitch.conf && exec "$@"'
    options = ["--replica-address", f"shop.test:{port}", "--resolve-interval", "200ms"]
    with Balancer(*options, under=["unshare", "--mount", "sh", "-c", mounts, "sh"]) as balancer:
        balancer.settled(1)
        with Clients(balancer.http) as clients:
            for present in (hosts, hosts[1:], hosts[:2], hosts[2:]):
                name(present)
                clients.reach_only([f"{host}:{port}" for host in present])
        assert not clients.failed, clients.failed[:5]


def test_a_client_that_hangs_up_frees_its_replica():
    arrived, freed = threading.Semaphore(0), threading.Semaphore(0)

    def serve(conn, head, rest):
        if b" /stream " in head:
            conn.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
        arrived.release()
        with contextlib.suppress(ConnectionResetError):
            while conn.recv(65536):
                pass
        freed.release()

    requests = {
        "before the answer": b"GET /wait HTTP/1.1\r\nHost: a\r\n\r\n",
        "within the answer": b"GET /stream HTTP/1.1\r\nHost: a\r\n\r\n",
        "within the request": b"POST /wait HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\nhello",
    }
    # Without timeouts, only the hang-up can free the replica.
    with Balancer("--replica-address", Origin(serve).at, "--response-timeout=0", "--body-timeout=0") as balancer:
        balancer.settled(1)
        for when, request in [*requests.items()] * 5:
            with socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as conn:
                conn.sendall(request)
                assert arrived.acquire(timeout=WAIT_SECONDS_MAX), "the replica receives the request"
                if b"/stream" in request:
                    assert conn.recv(65536).startswith(b"HTTP/1.1 200 ")
            assert freed.acquire(timeout=WAIT_SECONDS_MAX), f"the replica is freed {when}"
        until(lambda: balancer.metric("balancer_in_flight") == 0, "nothing is in flight any more")


def test_without_replicas_the_answer_is_503_at_once():
    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    # A request that was queued would wait for longer than the client does.
    patient = ["--queue-timeout", "1h"]

    def check(balancer):
        until(lambda: balancer.ask("GET", "/healthz", port=balancer.admin)[0] == 503, "/healthz fails")
        for method in ["GET", "POST"] * (ASKED // 2):
            status, body = balancer.ask(method, "/home", "x" if method == "POST" else None)
            assert status == 503 and '"status":"failure"' in body, (status, body)

    with Balancer("--replica-address", nobody, *patient) as balancer:
        check(balancer)
    with Balancer("--replicas", "1", *patient) as balancer:
        balancer.settled(1)
        status, body = balancer.json("DELETE", "/rm", {"n": 1})
        assert status == 200 and body["message"]["N"] == 0, body
        check(balancer)
